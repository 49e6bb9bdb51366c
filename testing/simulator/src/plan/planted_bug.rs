//! Bugs that can be planted, each of which one invariant must find.
//!
//! They stand between cores and world, so that the cores stay clean: a core that leaves a change out of a push, and a
//! world that takes it out of the push on its way, are the same to everybody else.

use std::fmt;
use std::str::FromStr;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlantedBug {
    /// Seeds leave the last change out of a push that has several.
    PushLeavesOneOut,
    /// When the leader changes, the log forgets the last entry that was committed.
    LogForgets,
    /// In a closed world a leader is believed who signs in the name of others.
    AnybodySigns,
    /// In a closed world a member's words are believed whoever passes them on.
    AnybodySpeaks,
    /// Seeds vote for a death without waiting for their own probe.
    VoteWithoutProbe,
    /// The seeds' probes take a lost packet for silence.
    ProbesGiveUp,
    /// The leader proposes no death that nobody reported.
    AbsenceIsIgnored,
    /// A life that was removed is never told.
    RemovedAreNotTold,
    /// A seed does not pass on that a member wants to carry other tags.
    TagsAreForgotten,
    /// Gossip is given another number on its way.
    GossipRenumbered,
    /// Gossip is not passed on, nor asked for.
    GossipNotPassedOn,
    /// A seed installs a snapshot that is older than what it has.
    OldSnapshot,
    /// A push brings an ended life back.
    EndedComeBack,
    /// A ballot's record says that it was carried before it was opened.
    StagesReversed,
    /// Every HELLO claims to mend the overlay.
    EveryHelloMends,
    /// Nobody is told to mend the overlay.
    NobodyMends,
    /// A peer that is to leave ends at once.
    LeavesWithoutAWord,
    /// A peer takes microseconds for milliseconds.
    WrongUnitOfTime,
    /// A seed without its directory takes part again.
    EmptySeedTakesPart,
    /// A seed that runs on a copy of its directory is let in, whatever it has forgotten.
    CopiesGoOn,
    /// Seeds let in those of another cluster.
    ClustersMix,
    /// On a session, either end takes the other for one of its own cluster.
    SessionsMix,
    /// No node says what is wrong with it.
    NobodyComplains,
    /// Who reports a death that the seeds do not find is not told so.
    RejectionsAreNotTold,
    /// Of two links of one pair, one is closed without a word.
    DuplicatesEndWithoutAWord,
    /// A removal takes whoever has come to that address since, in the same push.
    RemovalsNameAddresses,
    /// What was found of the life before is held against whoever is at its address now.
    DoubtsNameAddresses,
    /// Who stood still takes that time for the silence of others, and everybody believes it.
    SleepersAreBelieved,
    /// A PONG on a link answers no ping.
    PongsAnswerNothing,
    /// That somebody was found alive is forgotten at once.
    AcquittalsAreForgotten,
    /// No node finds itself unwell.
    NobodyDoubtsItself,
    /// Who stood still takes that time for the silence of others.
    LateIsNotLate,
    /// Time-outs do not learn.
    NothingIsLearnt,
    /// What a doubt may cost is bounded by nothing.
    BudgetsAreEndless,
    /// What was heard just now answers no doubt.
    NothingIsHeldAsEvidence,
    /// Where nearly everybody falls silent, it is taken for the fault of each of them.
    SilenceIsTheOthers,
    /// That many were removed for silence and are back makes no seed go slower.
    ReturnsTeachNothing,
    /// Seeds call silence death, whatever they have promised.
    PromisesAreBroken,
    /// Seeds promise members that their votes may still end.
    VotersPromise,
    /// A seed that has just started, and forgotten what it has promised, calls silence death.
    StartersForget,
    /// Members count a lease from when the answer comes, and not from when they asked for it.
    LeasesCountFromTheAnswer,
    /// Seeds that know of new voters let members count by the former ones.
    FormerVotersPromise,
    /// A seed votes for a death despite its grant if its probe was refused or another process answered.
    RefusalsEndLeases,
    /// A seed votes for a replacing join despite its grant.
    JoinsIgnoreLeases,
    /// A seed passes a revocation on despite its grant.
    RevocationsIgnoreLeases,
    /// A peer's history check always succeeds.
    HistoryIsNotChecked,
    /// A peer's history check makes the linearizable read but does not compare the member list.
    ListsAreNotCompared,
    /// A seed answers a linearizable read with an older epoch.
    ReadsAreStale,
    /// A seed answers a linearizable read with a newer epoch and denies that the peer is a member.
    ReadsDenyMembership,
    /// Peers start both steps of the history check without the random delay.
    ChecksAreNotSpread,
    /// A peer does not report a reset of its epochs to the application.
    ResetsAreNotReported,
    /// A peer does not report changes of tags to the application.
    UpdatesAreNotReported,
}

impl PlantedBug {
    /// The knobs that switch a mechanism off, with what they are multiplied by.
    pub fn forced_knobs(self) -> &'static [(&'static str, f64)] {
        match self {
            PlantedBug::AcquittalsAreForgotten => &[
                ("PROBE_SERVES_FOR", 0.0),
                ("peer/cool_down/FIRST", 1e-6),
                ("peer/cool_down/MOST", 1e-6),
                ("ASKED_AGAIN_AFTER", 0.0),
            ],
            PlantedBug::NobodyDoubtsItself => &[("common/local_health/LASTS", 1e-6)],
            PlantedBug::LateIsNotLate | PlantedBug::SleepersAreBelieved => {
                &[("common/local_health/LATE", 1e6), ("common/local_health/LATENESS_HALVED", 1e-6)]
            }
            PlantedBug::NothingIsLearnt => &[("peer/round_trips/SAMPLE_MAX", 0.001)],
            PlantedBug::BudgetsAreEndless => &[
                ("ALLOWANCE", 1e4),
                ("seed/probes/PROBES", 1e4),
                ("QUESTIONS_MAX", 1e4),
                ("PROBES_OF_ASKER_MAX", 1e4),
            ],
            PlantedBug::NothingIsHeldAsEvidence => {
                &[("peer/probes/HEARD_LATELY", 0.0), ("seed/voter/HEARD_LATELY", 0.0)]
            }
            PlantedBug::ReturnsTeachNothing => &[("seed/returns/MANY", 1e6)],
            PlantedBug::StartersForget => &[("FORGOTTEN_FOR", 0.0)],
            PlantedBug::SilenceIsTheOthers => &[("common/local_health/TOGETHER", 1e6)],
            PlantedBug::ChecksAreNotSpread => &[("READS_PER_SECOND", 1e3), ("LISTED_PER_SECOND", 1e3)],
            _ => &[],
        }
    }

    /// Each with the invariant that must find it, in any worlds. Those that are not here are found in worlds
    /// of their own, in which other systems had them (`testing/simulator/tests/long/races`).
    pub const ALL: [(PlantedBug, &'static str); 29] = [
        (PlantedBug::PushLeavesOneOut, "agreement"),
        (PlantedBug::LogForgets, "durability"),
        (PlantedBug::VoteWithoutProbe, "no_unilateral_death"),
        (PlantedBug::AnybodySigns, "no_unilateral_death"),
        (PlantedBug::AnybodySpeaks, "delivered_as_said"),
        (PlantedBug::ProbesGiveUp, "accuracy"),
        (PlantedBug::AbsenceIsIgnored, "completeness"),
        (PlantedBug::RemovedAreNotTold, "comeback"),
        (PlantedBug::TagsAreForgotten, "comeback"),
        (PlantedBug::GossipRenumbered, "delivered_once"),
        (PlantedBug::GossipNotPassedOn, "delivered_to_all"),
        (PlantedBug::OldSnapshot, "epochs"),
        (PlantedBug::EndedComeBack, "no_resurrection"),
        (PlantedBug::StagesReversed, "evidence"),
        (PlantedBug::EveryHelloMends, "limits"),
        (PlantedBug::NobodyMends, "overlay"),
        (PlantedBug::LeavesWithoutAWord, "departures"),
        (PlantedBug::WrongUnitOfTime, "proportion"),
        (PlantedBug::EmptySeedTakesPart, "seats"),
        (PlantedBug::CopiesGoOn, "one_history"),
        (PlantedBug::ClustersMix, "one_history"),
        (PlantedBug::SessionsMix, "one_history"),
        (PlantedBug::NobodyComplains, "not_silent"),
        (PlantedBug::RejectionsAreNotTold, "calm"),
        (PlantedBug::HistoryIsNotChecked, "restores"),
        (PlantedBug::ReadsAreStale, "restores"),
        (PlantedBug::ReadsDenyMembership, "restores"),
        (PlantedBug::ResetsAreNotReported, "followers"),
        (PlantedBug::UpdatesAreNotReported, "followers"),
    ];

    /// Mechanisms that keep doubts in proportion, each switched off. Found in worlds of their own, in which they matter
    /// (`testing/simulator/tests/long/doubts`).
    pub const MECHANISMS: [PlantedBug; 8] = [
        PlantedBug::AcquittalsAreForgotten,
        PlantedBug::NobodyDoubtsItself,
        PlantedBug::LateIsNotLate,
        PlantedBug::NothingIsLearnt,
        PlantedBug::BudgetsAreEndless,
        PlantedBug::NothingIsHeldAsEvidence,
        PlantedBug::SilenceIsTheOthers,
        PlantedBug::ReturnsTeachNothing,
    ];

    /// Clauses of the rules about leases, each left out. Found in worlds of their own, in which members have one
    /// (`testing/simulator/tests/long/leases` and `testing/simulator/tests/leases`).
    pub const CLAUSES: [PlantedBug; 8] = [
        PlantedBug::PromisesAreBroken,
        PlantedBug::VotersPromise,
        PlantedBug::StartersForget,
        PlantedBug::LeasesCountFromTheAnswer,
        PlantedBug::FormerVotersPromise,
        PlantedBug::RefusalsEndLeases,
        PlantedBug::JoinsIgnoreLeases,
        PlantedBug::RevocationsIgnoreLeases,
    ];

    /// Parts of the history check, each left out. Scenarios of their own find them (`testing/simulator/tests/restores` and
    /// `testing/simulator/tests/long/history_load`).
    pub const HISTORY_CHECK: [PlantedBug; 2] =
        [PlantedBug::ListsAreNotCompared, PlantedBug::ChecksAreNotSpread];
}

impl fmt::Display for PlantedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl FromStr for PlantedBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let in_worlds_of_their_own =
            || PlantedBug::MECHANISMS.into_iter().chain(PlantedBug::CLAUSES).chain(PlantedBug::HISTORY_CHECK);
        let all = || PlantedBug::ALL.into_iter().map(|(bug, _)| bug).chain(in_worlds_of_their_own());
        all().find(|planted_bug| planted_bug.to_string() == text).ok_or_else(|| {
            let all: Vec<String> = all().map(|planted_bug| planted_bug.to_string()).collect();
            format!("unknown bug {text}; choose one of {}", all.join(", "))
        })
    }
}
