//! Bugs that the simulator can inject, to show that the invariants detect them.
//!
//! The bugs are applied outside the cores, so the cores need no test hooks. For example, removing a change from a push
//! in transit is indistinguishable from a seed that omits it.

use std::fmt;
use std::str::FromStr;

/// A bug to inject. The variant names are the values of `--inject`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InjectedBug {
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

impl InjectedBug {
    /// Returns the knobs that disable a mechanism for this bug, each with its multiplier.
    pub fn forced_knobs(self) -> &'static [(&'static str, f64)] {
        match self {
            InjectedBug::AcquittalsAreForgotten => &[
                ("PROBE_SERVES_FOR", 0.0),
                ("peer/cool_down/FIRST", 1e-6),
                ("peer/cool_down/MOST", 1e-6),
                ("ASKED_AGAIN_AFTER", 0.0),
            ],
            InjectedBug::NobodyDoubtsItself => &[("common/local_health/LASTS", 1e-6)],
            InjectedBug::LateIsNotLate | InjectedBug::SleepersAreBelieved => {
                &[("common/local_health/LATE", 1e6), ("common/local_health/LATENESS_HALVED", 1e-6)]
            }
            InjectedBug::NothingIsLearnt => &[("peer/round_trips/SAMPLE_MAX", 0.001)],
            InjectedBug::BudgetsAreEndless => &[
                ("ALLOWANCE", 1e4),
                ("seed/probes/PROBES", 1e4),
                ("QUESTIONS_MAX", 1e4),
                ("PROBES_OF_ASKER_MAX", 1e4),
            ],
            InjectedBug::NothingIsHeldAsEvidence => {
                &[("peer/probes/HEARD_LATELY", 0.0), ("seed/voter/HEARD_LATELY", 0.0)]
            }
            InjectedBug::ReturnsTeachNothing => &[("seed/returns/MANY", 1e6)],
            InjectedBug::StartersForget => &[("FORGOTTEN_FOR", 0.0)],
            InjectedBug::SilenceIsTheOthers => &[("common/local_health/TOGETHER", 1e6)],
            InjectedBug::ChecksAreNotSpread => &[("READS_PER_SECOND", 1e3), ("LISTED_PER_SECOND", 1e3)],
            _ => &[],
        }
    }

    /// The bugs that random runs detect, each with the invariant that detects it. The other bugs need specific
    /// scenarios, such as those in `testing/simulator/tests/long/races.rs`.
    pub const ALL: [(InjectedBug, &'static str); 29] = [
        (InjectedBug::PushLeavesOneOut, "agreement"),
        (InjectedBug::LogForgets, "durability"),
        (InjectedBug::VoteWithoutProbe, "no_unilateral_death"),
        (InjectedBug::AnybodySigns, "no_unilateral_death"),
        (InjectedBug::AnybodySpeaks, "delivered_as_said"),
        (InjectedBug::ProbesGiveUp, "accuracy"),
        (InjectedBug::AbsenceIsIgnored, "completeness"),
        (InjectedBug::RemovedAreNotTold, "comeback"),
        (InjectedBug::TagsAreForgotten, "comeback"),
        (InjectedBug::GossipRenumbered, "delivered_once"),
        (InjectedBug::GossipNotPassedOn, "delivered_to_all"),
        (InjectedBug::OldSnapshot, "epochs"),
        (InjectedBug::EndedComeBack, "no_resurrection"),
        (InjectedBug::StagesReversed, "evidence"),
        (InjectedBug::EveryHelloMends, "limits"),
        (InjectedBug::NobodyMends, "overlay"),
        (InjectedBug::LeavesWithoutAWord, "departures"),
        (InjectedBug::WrongUnitOfTime, "proportion"),
        (InjectedBug::EmptySeedTakesPart, "seats"),
        (InjectedBug::CopiesGoOn, "one_history"),
        (InjectedBug::ClustersMix, "one_history"),
        (InjectedBug::SessionsMix, "one_history"),
        (InjectedBug::NobodyComplains, "not_silent"),
        (InjectedBug::RejectionsAreNotTold, "calm"),
        (InjectedBug::HistoryIsNotChecked, "restores"),
        (InjectedBug::ReadsAreStale, "restores"),
        (InjectedBug::ReadsDenyMembership, "restores"),
        (InjectedBug::ResetsAreNotReported, "followers"),
        (InjectedBug::UpdatesAreNotReported, "followers"),
    ];

    /// The bugs that each disable one mechanism that limits the cost of suspicions. The scenarios in
    /// `testing/simulator/tests/long/suspicions.rs` detect them.
    pub const MECHANISMS: [InjectedBug; 8] = [
        InjectedBug::AcquittalsAreForgotten,
        InjectedBug::NobodyDoubtsItself,
        InjectedBug::LateIsNotLate,
        InjectedBug::NothingIsLearnt,
        InjectedBug::BudgetsAreEndless,
        InjectedBug::NothingIsHeldAsEvidence,
        InjectedBug::SilenceIsTheOthers,
        InjectedBug::ReturnsTeachNothing,
    ];

    /// The bugs that each omit one lease rule. The scenarios in `testing/simulator/tests/long/leases.rs` and
    /// `testing/simulator/tests/leases.rs` detect them.
    pub const LEASE_RULES: [InjectedBug; 8] = [
        InjectedBug::PromisesAreBroken,
        InjectedBug::VotersPromise,
        InjectedBug::StartersForget,
        InjectedBug::LeasesCountFromTheAnswer,
        InjectedBug::FormerVotersPromise,
        InjectedBug::RefusalsEndLeases,
        InjectedBug::JoinsIgnoreLeases,
        InjectedBug::RevocationsIgnoreLeases,
    ];

    /// The bugs that each omit one part of the history check. The scenarios in `testing/simulator/tests/restores.rs`
    /// and `testing/simulator/tests/long/history_load.rs` detect them.
    pub const HISTORY_CHECK: [InjectedBug; 2] =
        [InjectedBug::ListsAreNotCompared, InjectedBug::ChecksAreNotSpread];
}

impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl FromStr for InjectedBug {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scenario_bugs = || {
            InjectedBug::MECHANISMS
                .into_iter()
                .chain(InjectedBug::LEASE_RULES)
                .chain(InjectedBug::HISTORY_CHECK)
        };
        let all = || InjectedBug::ALL.into_iter().map(|(bug, _)| bug).chain(scenario_bugs());
        all().find(|planted_bug| planted_bug.to_string() == text).ok_or_else(|| {
            let all: Vec<String> = all().map(|planted_bug| planted_bug.to_string()).collect();
            format!("unknown bug {text}; choose one of {}", all.join(", "))
        })
    }
}
