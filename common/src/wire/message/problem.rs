//! The list of a cluster's problems, and the reports from which each seed computes it. None of it is in the Raft log.
//!
//! ```text
//! member                 seed                      other seeds            observer
//!   | Warnings ---------> | <-------- Report --------> |   on each change    |
//!   |                     | <------------------------------------- Request   |
//!   |                     | List ----------------------------------------->  |
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::SeedId;
use crate::{Address, Extensions, MemberId, Timestamp};

/// The tag of the first extension of a problem, of a list and of a report.
const FIRST_TAG: u8 = 1;

/// How urgent a problem is. The most urgent comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Work is not being done.
    Outage,
    /// Something has failed or will fail, and needs an operator.
    Warning,
    /// A fact that may explain another problem.
    Note,
}

impl Severity {
    /// Returns the word for outputs.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Outage => "outage",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// One problem. It carries its own texts, so a client can show a kind that it does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of its kind.
    pub kind: String,
    /// What distinguishes it from the other problems of its kind, for as long as it lasts.
    pub key: String,
    /// Its urgency.
    pub severity: Severity,
    /// When the seed first saw it. `None` if that is unknown.
    pub since: Option<Timestamp>,
    /// The type of what it affects, such as `service`.
    pub subject: String,
    /// The names or addresses of the first few that it affects.
    pub names: Vec<String>,
    /// The number of all that it affects.
    pub count: u64,
    /// A phrase for a headline.
    pub summary: String,
    /// The whole description.
    pub detail: String,
    /// What an operator should do.
    pub next_step: String,
    /// Optional fields.
    pub extensions: Extensions,
}

impl Problem {
    /// Returns the likely cause. It is `None` if the description states the cause, and from a seed before 0.5.0.
    pub fn cause(&self) -> Option<String> {
        self.extensions.get(FIRST_TAG).ok()?
    }

    /// Sets the likely cause.
    pub fn set_cause(&mut self, cause: &str) {
        self.extensions.insert(FIRST_TAG, &cause);
    }
}

/// The problems that one seed knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemList {
    /// That seed, or `None` if no seed has answered.
    pub seed: Option<String>,
    /// The problems, by severity. Within a severity, causes come before their effects.
    pub problems: Vec<Problem>,
    /// The number of problems beyond the limit of each kind, by its name.
    pub omitted: BTreeMap<String, u64>,
    /// Optional fields.
    pub extensions: Extensions,
}

impl ProblemList {
    /// Returns what the seed has concluded beside the problems, or `None` for a seed before 0.5.0.
    pub fn verdicts(&self) -> Option<Verdicts> {
        self.extensions.get(FIRST_TAG).ok()?
    }

    /// Sets what the seed has concluded.
    pub fn set_verdicts(&mut self, verdicts: &Verdicts) {
        self.extensions.insert(FIRST_TAG, verdicts);
    }
}

/// The conclusions of a seed that programs read. The problems describe them for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdicts {
    /// The elections whose leaders keep failing.
    pub failing_elections: BTreeSet<String>,
    /// The shards whose reachable owner does not serve them, by group.
    pub idle_shards: BTreeMap<String, IdleShards>,
    /// For each seed, why it must not be stopped now, or `None` if it can be.
    pub stops: BTreeMap<String, Option<String>>,
    /// When a seed has last sent a backup, as far as the history shows.
    pub last_backup: Option<Timestamp>,
    /// Optional fields.
    pub extensions: Extensions,
}

/// The shards of one group whose reachable owner does not serve them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleShards {
    /// The number of shards whose owner has no lease.
    pub without_lease: u32,
    /// Those owners.
    pub owners: Affected,
    /// The number of other shards whose work keeps failing.
    pub failing: u32,
    /// The first few of those.
    pub first_failing: Vec<u32>,
    /// Optional fields.
    pub extensions: Extensions,
}

/// A message about problems on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProblemMessage {
    /// Peer: replaces its health warnings at this seed. It reports them to one seed, so that the seeds' counts add up.
    Warnings(Vec<String>),
    /// Observer: requests the list.
    Request,
    /// Seed: answers `Request`.
    List(Box<ProblemList>),
}

/// A message about problems between seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MonitorMessage {
    /// Replaces the sender's last report.
    Report(Box<SeedReport>),
    /// The question of a leader that has just become ready. The answer repeats the number.
    GapRequest(u64),
    /// The answer to `GapRequest`.
    Gap {
        /// The number of the request.
        number: u64,
        /// The time since the sender stopped being ready, or zero if it has been ready for a while.
        duration: Duration,
        /// Whether the sender's process has started in that time.
        has_restarted: bool,
        /// Whether the sender's process has stalled in that time.
        has_stalled: bool,
    },
}

/// What only one seed knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedReport {
    /// The values of the options that must be equal on all seeds, by option.
    pub settings: BTreeMap<String, String>,
    /// The seed's own health warnings.
    pub warnings: Vec<String>,
    /// The members that report to this seed, by health warning.
    pub member_warnings: BTreeMap<String, Affected>,
    /// The same for the members that have gone and have not returned.
    pub former_warnings: BTreeMap<String, Affected>,
    /// The joiners that this seed keeps rejecting, with one explanation, by reason.
    pub failing_joins: BTreeMap<String, (String, Affected)>,
    /// The services that have lost most of their instances, each with its former number and the time of the loss.
    pub losses: BTreeMap<String, (u64, Timestamp)>,
    /// The elections whose leader holds no grant from this seed.
    pub leaders_without_grant: Vec<String>,
    /// The services whose last instance has recently died.
    pub lost_services: Vec<String>,
    /// Optional fields.
    pub extensions: Extensions,
}

impl SeedReport {
    /// Returns the seed's observations, or `None` for a seed before 0.5.0.
    pub fn observations(&self) -> Option<Observations> {
        self.extensions.get(FIRST_TAG).ok()?
    }

    /// Sets the seed's observations.
    pub fn set_observations(&mut self, observations: &Observations) {
        self.extensions.insert(FIRST_TAG, observations);
    }
}

/// What one seed observes of the other seeds and of the members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// Whether it passes its health check.
    pub is_ready: bool,
    /// Whether it has been ready for several seconds, which shows that the seeds have had no recent outage.
    pub is_steady: bool,
    /// The seeds that answer it, and itself.
    pub reaches: BTreeSet<SeedId>,
    /// The leaders and shard owners that do not renew its grant, and the other members whose grant has ended.
    pub late: BTreeMap<MemberId, LateGrant>,
    /// Whether `late` lacks some leaders or owners, because there are too many.
    pub omits_holders: bool,
    /// The first few members that it has admitted, and that still ask for their admission.
    pub unstarted: Vec<MemberId>,
    /// The time of the loss for each of the report's `lost_services`.
    pub lost_at: Vec<Timestamp>,
    /// Optional fields.
    pub extensions: Extensions,
}

/// The state of a grant that its member does not renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateGrant {
    /// Whether the grant has ended.
    pub has_ended: bool,
    /// Whether the seed has recently received a message from the member on a session.
    pub is_heard: bool,
    /// Whether the member's sessions keep stalling, so that no grant arrives.
    pub is_stalled: bool,
}

/// Some members: their number, and the first few addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affected {
    /// The number of members.
    pub count: u64,
    /// The first [`Affected::NAMES_MAX`] addresses.
    pub first: Vec<Address>,
}

impl Affected {
    /// The number of addresses or names that a problem lists.
    pub const NAMES_MAX: usize = 8;

    /// Adds one member.
    pub fn add(&mut self, address: Address) {
        self.count += 1;
        self.first.extend((self.first.len() < Self::NAMES_MAX).then_some(address));
    }

    /// Adds the members of `other`. An address that both list counts once.
    pub fn merge(&mut self, other: &Affected) {
        let new: Vec<Address> = other.first.iter().filter(|it| !self.first.contains(it)).copied().collect();
        self.count =
            self.count.saturating_add(other.count).saturating_sub((other.first.len() - new.len()) as u64);
        self.first.extend(new);
        self.first.sort_unstable();
        self.first.truncate(Self::NAMES_MAX);
    }
}
