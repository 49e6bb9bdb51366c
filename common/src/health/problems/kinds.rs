//! The kinds of problem.

use crate::wire::message::Severity::{self, Note, Outage, Warning};

/// What all problems of one kind share.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The name in JSON and in metrics.
    pub name: &'static str,
    /// The urgency.
    pub severity: Severity,
    /// The type of what the problem affects.
    pub subject: &'static str,
    /// What an operator should do. `NAME` stands for the problem's key.
    pub next_step: &'static str,
}

/// Every kind, in the order of the list.
pub const ALL: [&Kind; 21] = [
    &NO_SEED,
    &NO_QUORUM,
    &NO_LEASES,
    &SERVICE_UNAVAILABLE,
    &ELECTION_BLOCKED,
    &SHARDS_BLOCKED,
    &MEMBERS_LOST,
    &SEED_UNAVAILABLE,
    &SEED_NOT_READY,
    &SETTINGS_DIFFER,
    &JOINS_FAILING,
    &INSTANCES_LOST,
    &CANDIDATE_FAILING,
    &MEMBER_UNREACHABLE,
    &MEMBER_WARNING,
    &SEED_WARNING,
    &NO_FAULT_TOLERANCE,
    &PAST_OUTAGE,
    &FORMER_WARNING,
    &DRAIN,
    &SINGLE_SEED,
];

/// No seed answers the client.
pub const NO_SEED: Kind = Kind {
    name: "no_seed",
    severity: Outage,
    subject: "cluster",
    next_step: "If the seeds rejected this client, check its credential. Otherwise check that they run, and \
                that this host reaches them.",
};

/// The answering seed has no quorum, or has had no leader for 5 s.
pub const NO_QUORUM: Kind = Kind {
    name: "no_quorum",
    severity: Outage,
    subject: "cluster",
    next_step: "Start or reconnect the seeds that do not answer. If their disks are lost, follow \
                docs/operate/recovery.md.",
};

/// Some seeds have `--lease`, but those that answer are not a majority.
pub const NO_LEASES: Kind = Kind {
    name: "no_leases",
    severity: Outage,
    subject: "seed",
    next_step: "Start the seeds that are down. Then restart each seed that lacks --lease with that option.",
};

/// None of a service's instances is available, or its last one has died.
pub const SERVICE_UNAVAILABLE: Kind = Kind {
    name: "service_unavailable",
    severity: Outage,
    subject: "service",
    next_step: "`coterie services NAME` shows each instance's health, and `coterie explain --service NAME` \
                what has changed.",
};

/// An election has stopped, or its leader is unreachable or has no lease.
pub const ELECTION_BLOCKED: Kind = Kind {
    name: "election_blocked",
    severity: Outage,
    subject: "election",
    next_step: "`coterie explain --election NAME` shows the last leader. Check its process and its \
                connections to the seeds, or start a candidate.",
};

/// A shard has no owner, an owner is unreachable, or a release hangs.
pub const SHARDS_BLOCKED: Kind = Kind {
    name: "shards_blocked",
    severity: Outage,
    subject: "shard_group",
    next_step: "`coterie shards NAME` shows the candidates. Check their errors, or start another.",
};

/// At least three members have died, each within a minute of the last, and have not returned.
pub const MEMBERS_LOST: Kind = Kind {
    name: "members_lost",
    severity: Warning,
    subject: "member",
    next_step: "Check their hosts and their network. `coterie explain --cluster --since 1h` shows how each \
                was found dead.",
};

/// A seed does not answer the answering seed, or has lost its data directory.
pub const SEED_UNAVAILABLE: Kind = Kind {
    name: "seed_unavailable",
    severity: Warning,
    subject: "seed",
    next_step: "Check its process, its stderr and its network. If its disk is lost, use `coterie \
                seed-replace NAME`.",
};

/// The answering seed is starting, or waits for an election.
pub const SEED_NOT_READY: Kind = Kind {
    name: "seed_not_ready",
    severity: Warning,
    subject: "seed",
    next_step: "Ask again in a few seconds. `coterie status` shows what the seed waits for.",
};

/// The seeds differ in `--lease`, `--failure-timeout` or `--admit`.
pub const SETTINGS_DIFFER: Kind = Kind {
    name: "settings_differ",
    severity: Warning,
    subject: "seed",
    next_step: "When every seed answers, restart those with the wrong value, one at a time.",
};

/// The seeds have rejected at least three joins for one reason, over at least 5 s.
pub const JOINS_FAILING: Kind = Kind {
    name: "joins_failing",
    severity: Warning,
    subject: "member",
    next_step: "Read the stderr of those processes. On their hosts, `coterie token --inspect FILE` shows the \
                name, the scope and the expiry of a join token.",
};

/// For 10 s, a service has lacked more than half of the instances that were recently available.
pub const INSTANCES_LOST: Kind = Kind {
    name: "instances_lost",
    severity: Warning,
    subject: "service",
    next_step: "`coterie explain --service NAME` shows where they went. If members left, read their stderr. \
                If this was planned, the warning ends after an hour.",
};

/// A candidate declines shards, because their work keeps failing.
pub const CANDIDATE_FAILING: Kind = Kind {
    name: "candidate_failing",
    severity: Warning,
    subject: "shard_group",
    next_step: "`coterie shards NAME` shows the candidate. Read the errors of its worker.",
};

/// The removal of an unreachable member waits for its lease or pause tolerance.
pub const MEMBER_UNREACHABLE: Kind = Kind {
    name: "member_unreachable",
    severity: Warning,
    subject: "member",
    next_step: "Check whether the process is paused, or its host is cut off.",
};

/// Members have the same health warning, such as a paused candidacy.
pub const MEMBER_WARNING: Kind = Kind {
    name: "member_warning",
    severity: Warning,
    subject: "member",
    next_step: "The member's stderr has the details, and docs/reference/health.md has the remedy.",
};

/// A seed has a health warning.
pub const SEED_WARNING: Kind = Kind {
    name: "seed_warning",
    severity: Warning,
    subject: "seed",
    next_step: "docs/reference/health.md has the remedy.",
};

/// The loss of one more seed would end the quorum or all leases.
pub const NO_FAULT_TOLERANCE: Kind = Kind {
    name: "no_fault_tolerance",
    severity: Warning,
    subject: "cluster",
    next_step: "Stop no further seed. Repair the other seeds, or add some with `coterie seed-add`.",
};

/// The seeds have had no quorum within the last hour.
pub const PAST_OUTAGE: Kind = Kind {
    name: "past_outage",
    severity: Note,
    subject: "cluster",
    next_step: "`coterie explain --since 1h` shows the work that stopped.",
};

/// Members have gone with a health warning within the last hour, and have not returned.
pub const FORMER_WARNING: Kind = Kind {
    name: "former_warning",
    severity: Note,
    subject: "member",
    next_step: "If they should be running, read their stderr. The warning may be why they cannot start.",
};

/// An operator has drained members.
pub const DRAIN: Kind = Kind {
    name: "drain",
    severity: Note,
    subject: "member",
    next_step: "When the maintenance is over, run `coterie drain` with --undo.",
};

/// The cluster is configured with one seed.
pub const SINGLE_SEED: Kind = Kind {
    name: "single_seed",
    severity: Note,
    subject: "cluster",
    next_step: "For production, run three seeds.",
};
