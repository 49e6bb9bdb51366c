//! Bugs that the simulator can inject, to show that the invariants detect them.
//!
//! The bugs are applied outside the cores, so the cores need no test hooks. For example, removing a change from a push
//! in transit is indistinguishable from a seed that omits it.

use std::fmt;
use std::str::FromStr;

/// A bug to inject. The variant names are the values of `--inject`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlantedBug {
    /// Seeds omit the last change from a push with several changes.
    PushLeavesOneOut,
    /// A change of leader discards the last committed entry.
    LogForgets,
    /// In a secure cluster, a leader can sign votes for other seeds.
    AnybodySigns,
    /// In a secure cluster, peers neither sign nor verify broadcasts.
    AnybodySpeaks,
    /// Seeds vote for a death regardless of their own probe.
    VoteWithoutProbe,
    /// Seeds' probes use one connection and a hundredth of the timeout, so a lost packet looks like silence.
    ProbesGiveUp,
    /// The leader proposes only deaths that a peer reported.
    AbsenceIsIgnored,
    /// Seeds do not notify a member of its removal.
    RemovedAreNotTold,
    /// Requests to change tags are dropped.
    TagsAreForgotten,
    /// A forwarded broadcast gets a new sequence number.
    GossipRenumbered,
    /// Peers do not forward broadcasts.
    GossipNotPassedOn,
    /// A seed installs a snapshot that is older than its registry.
    OldSnapshot,
    /// A push adds a dead member again.
    EndedComeBack,
    /// A death record swaps the times at which the ballot was opened and proposed.
    StagesReversed,
    /// Every `HELLO` claims to repair the overlay.
    EveryHelloMends,
    /// Seeds' requests to repair the overlay are dropped.
    NobodyMends,
    /// A leaving peer exits at once, without notifying any node.
    LeavesWithoutAWord,
    /// One peer's clock runs 1,000 times too fast.
    WrongUnitOfTime,
    /// A seed that lost its data directory votes again.
    EmptySeedTakesPart,
    /// Seeds accept a seed that runs on an old copy of its data directory.
    CopiesGoOn,
    /// Seeds accept seeds of another cluster.
    ClustersMix,
    /// Both ends of a session assume that the other belongs to their cluster.
    SessionsMix,
    /// Nodes log no warnings.
    NobodyComplains,
    /// Seeds do not notify a reporter that its report was rejected.
    RejectionsAreNotTold,
    /// A duplicate link is closed without a `CLOSE` message.
    DuplicatesEndWithoutAWord,
    /// A removal applies to a newer member that joined at the same address in the same push.
    RemovalsNameAddresses,
    /// Reports and votes about a former member apply to the current member at its address.
    DoubtsNameAddresses,
    /// A node counts its own stall as the silence of others, and jurors and seeds always vote dead.
    SleepersAreBelieved,
    /// A `PONG` on a link matches no ping.
    PongsAnswerNothing,
    /// Nodes immediately forget that a suspect was found alive.
    AcquittalsAreForgotten,
    /// A node's health score recovers immediately.
    NobodyDoubtsItself,
    /// A node counts its own stall as the silence of others.
    LateIsNotLate,
    /// Timeouts do not adapt to round-trip times.
    NothingIsLearnt,
    /// The budgets for probes and vote requests are unlimited.
    BudgetsAreEndless,
    /// Recent traffic from a suspect does not count as evidence that it is alive.
    NothingIsHeldAsEvidence,
    /// A node blames its neighbours even if nearly all of them fall silent together.
    SilenceIsTheOthers,
    /// Seeds do not slow down removals when many members that were removed as silent rejoin.
    ReturnsTeachNothing,
    /// Seeds vote for removals despite their grants.
    PromisesAreBroken,
    /// Seeds grant leases to members whose removal they have voted for.
    VotersPromise,
    /// A restarted seed votes for removals without waiting for its forgotten grants to expire.
    StartersForget,
    /// Members count a lease from the arrival of the grant, not from their request.
    LeasesCountFromTheAnswer,
    /// Seeds grant leases while a change of voters is in their log but not applied.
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
    /// Returns the knobs that disable a mechanism for this bug, each with its multiplier.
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

    /// The bugs that random runs detect, each with the invariant that detects it. The other bugs need specific
    /// scenarios, such as those in `testing/simulator/tests/long/races.rs`.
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

    /// The bugs that each disable one mechanism that limits the cost of suspicions. The scenarios in
    /// `testing/simulator/tests/long/suspicions.rs` detect them.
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

    /// The bugs that each omit one lease rule. The scenarios in `testing/simulator/tests/long/leases.rs` and
    /// `testing/simulator/tests/leases.rs` detect them.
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

    /// The bugs that each omit one part of the history check. The scenarios in `testing/simulator/tests/restores.rs`
    /// and `testing/simulator/tests/long/history_load.rs` detect them.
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
