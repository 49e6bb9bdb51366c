//! The `simulate` program accepts its released arguments.

use coterie_simulator::plan::injected_bug::InjectedBug;
use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_simulate"), "simulate");
}

#[test]
fn arguments_of_coterie_sim_are_accepted() {
    for arguments in manifest::b7a2f8a_arguments("sim") {
        manifest::assert_accepts(env!("CARGO_BIN_EXE_simulate"), &arguments);
    }
}

/// Each value that `--plant` accepted in commit ca2e877 still selects the same bug.
#[test]
fn released_bug_names_are_accepted() {
    let released = [
        ("PushLeavesOneOut", InjectedBug::PushLeavesOneOut),
        ("LogForgets", InjectedBug::CommittedEntryLost),
        ("VoteWithoutProbe", InjectedBug::VoteWithoutProbe),
        ("AnybodySigns", InjectedBug::LeaderForgesVotes),
        ("AnybodySpeaks", InjectedBug::BroadcastsNotVerified),
        ("ProbesGiveUp", InjectedBug::ProbeTimeoutTooShort),
        ("AbsenceIsIgnored", InjectedBug::AbsenceIsIgnored),
        ("RemovedAreNotTold", InjectedBug::RemovalNotSent),
        ("TagsAreForgotten", InjectedBug::TagUpdatesDropped),
        ("GossipRenumbered", InjectedBug::GossipRenumbered),
        ("GossipNotPassedOn", InjectedBug::GossipNotForwarded),
        ("OldSnapshot", InjectedBug::OldSnapshot),
        ("EndedComeBack", InjectedBug::DeadMemberResurrected),
        ("StagesReversed", InjectedBug::BallotTimesSwapped),
        ("EveryHelloMends", InjectedBug::EveryHelloClaimsRepair),
        ("NobodyMends", InjectedBug::OverlayRepairsDropped),
        ("LeavesWithoutAWord", InjectedBug::LeaveNotAnnounced),
        ("WrongUnitOfTime", InjectedBug::ClockTooFast),
        ("EmptySeedTakesPart", InjectedBug::WipedSeedVotes),
        ("CopiesGoOn", InjectedBug::StaleDirectoryAccepted),
        ("ClustersMix", InjectedBug::ForeignSeedAccepted),
        ("SessionsMix", InjectedBug::ForeignSessionAccepted),
        ("NobodyComplains", InjectedBug::WarningsNotLogged),
        ("RejectionsAreNotTold", InjectedBug::RejectionNotSent),
        ("AcquittalsAreForgotten", InjectedBug::NoCoolDown),
        ("NobodyDoubtsItself", InjectedBug::NoHealthScore),
        ("LateIsNotLate", InjectedBug::NoStallDetection),
        ("NothingIsLearnt", InjectedBug::NoAdaptiveTimeouts),
        ("BudgetsAreEndless", InjectedBug::NoProbeBudgets),
        ("NothingIsHeldAsEvidence", InjectedBug::RecentTrafficIgnored),
        ("SilenceIsTheOthers", InjectedBug::NoIsolationDetection),
        ("ReturnsTeachNothing", InjectedBug::NoRemovalSlowdown),
        ("PromisesAreBroken", InjectedBug::VotesIgnoreLeases),
        ("VotersPromise", InjectedBug::GrantsIgnoreVotes),
        ("StartersForget", InjectedBug::RestartsIgnoreLeases),
        ("LeasesCountFromTheAnswer", InjectedBug::LeaseStartsAtGrant),
        ("FormerVotersPromise", InjectedBug::GrantsIgnoreVoterChanges),
    ];
    for (name, bug) in released {
        assert_eq!(name.parse::<InjectedBug>(), Ok(bug), "{name}");
    }
}
