//! The kinds of problem. The table in `docs/reference/health.md` is generated from them.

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
    /// When the list has the problem: the comment of the declaration.
    pub condition: &'static str,
    /// What an operator should do. `NAME` stands for the problem's key.
    pub next_step: &'static str,
}

/// Declares a constant for each kind, and lists them in `ALL`.
macro_rules! kinds {
    ($($(#[doc = $condition:literal])+ $kind:ident { $($field:ident: $value:expr,)* })*) => {
        $(
            $(#[doc = $condition])+
            pub const $kind: Kind = Kind { condition: concat!($($condition),+).trim_ascii(), $($field: $value,)* };
        )*

        /// Every kind, in the order of the list.
        pub const ALL: [&Kind; [$(stringify!($kind)),*].len()] = [$(&$kind),*];
    };
}

kinds! {
    /// No seed answers the client.
    NO_SEED {
        name: "no_seed",
        severity: Outage,
        subject: "cluster",
        next_step: "If the seeds rejected this client, check its credential. Otherwise check that they run, and \
                    that this host reaches them.",
    }

    /// The answering seed has no quorum, or has had no leader for 5 s.
    NO_QUORUM {
        name: "no_quorum",
        severity: Outage,
        subject: "cluster",
        next_step: "Start or reconnect the seeds that do not answer. If their disks are lost, follow \
                    docs/operate/recovery.md.",
    }

    /// None of a service's instances is available, or its last one has died. Graceful leaves raise `instances_lost`.
    SERVICE_UNAVAILABLE {
        name: "service_unavailable",
        severity: Outage,
        subject: "service",
        next_step: "`coterie services NAME` shows each instance's health, and `coterie explain --service NAME` \
                    what has changed.",
    }

    /// An election has stopped, a limit refuses its only candidates, or its leader is unreachable, has no lease or keeps failing.
    ELECTION_BLOCKED {
        name: "election_blocked",
        severity: Outage,
        subject: "election",
        next_step: "`coterie explain --election NAME` shows the last leader. Check its errors, its process \
                    and its connections to the seeds, or start a candidate.",
    }

    /// A shard has no owner or keeps failing, a limit refuses a group's only candidates, an owner is unreachable or has no lease, or a release hangs.
    SHARDS_BLOCKED {
        name: "shards_blocked",
        severity: Outage,
        subject: "shard_group",
        next_step: "`coterie shards NAME` shows the candidates. Check their errors, or start another.",
    }

    /// At least three members have died, each within a minute of the last, and have not returned.
    MEMBERS_LOST {
        name: "members_lost",
        severity: Warning,
        subject: "member",
        next_step: "Check their hosts and their network. `coterie explain --cluster --since 1h` shows how each \
                    was found dead.",
    }

    /// A seed does not answer the answering seed, or has lost its data directory.
    SEED_UNAVAILABLE {
        name: "seed_unavailable",
        severity: Warning,
        subject: "seed",
        next_step: "Check its process, its stderr and its network. If its disk is lost, use `coterie \
                    seed-replace NAME`.",
    }

    /// The answering seed is starting, or waits for an election.
    SEED_NOT_READY {
        name: "seed_not_ready",
        severity: Warning,
        subject: "seed",
        next_step: "Ask again in a few seconds. `coterie status` shows what the seed waits for.",
    }

    /// The seeds differ in `--lease`, `--failure-timeout` or `--admit`.
    SETTINGS_DIFFER {
        name: "settings_differ",
        severity: Warning,
        subject: "seed",
        next_step: "When every seed answers, restart those with the wrong value, one at a time.",
    }

    /// The seeds have rejected at least three joins for one reason, over at least 5 s.
    JOINS_FAILING {
        name: "joins_failing",
        severity: Warning,
        subject: "member",
        next_step: "Read the stderr of those processes. On their hosts, `coterie token --inspect FILE` shows the \
                    name, the scope and the expiry of a join token.",
    }

    /// For at least 5 s, the seeds have refused a process that needs the JSON protocol's extension of release 0.5.0.
    OLD_PACKAGE {
        name: "old_package",
        severity: Warning,
        subject: "member",
        next_step: "Install the Python package of 0.6.0 or later, and restart those processes. Seeds of 0.6.0 or \
                    later grant them no lease, and remove them once no older seed serves them.",
    }

    /// A member has died three times, each within 10 minutes of the last.
    MEMBER_RESTARTING {
        name: "member_restarting",
        severity: Warning,
        subject: "member",
        next_step: "Read its stderr and the log of its supervisor. `coterie explain --cluster --since 1h` shows each \
                    death.",
    }

    /// The seeds reach a member, but it has no lease or has not completed its join.
    MEMBER_NOT_READY {
        name: "member_not_ready",
        severity: Warning,
        subject: "member",
        next_step: "Read its stderr, and run `coterie doctor` on its host.",
    }

    /// A regular series of backups has stopped.
    BACKUPS_STOPPED {
        name: "backups_stopped",
        severity: Warning,
        subject: "cluster",
        next_step: "Check the job that runs `coterie backup save`, and the expiry of its token.",
    }

    /// For 10 s, a service has lacked more than half of the instances that were recently available.
    INSTANCES_LOST {
        name: "instances_lost",
        severity: Warning,
        subject: "service",
        next_step: "`coterie explain --service NAME` shows where they went. If members left, read their stderr. \
                    If this was planned, the warning ends after an hour.",
    }

    /// A candidate declines shards, because their work keeps failing.
    CANDIDATE_FAILING {
        name: "candidate_failing",
        severity: Warning,
        subject: "shard_group",
        next_step: "`coterie shards NAME` shows the candidate. Read the errors of its worker.",
    }

    /// The removal of an unreachable member waits for its lease or pause tolerance.
    MEMBER_UNREACHABLE {
        name: "member_unreachable",
        severity: Warning,
        subject: "member",
        next_step: "Check whether the process is paused, or its host is cut off.",
    }

    /// Members have the same health warning, such as a paused candidacy.
    MEMBER_WARNING {
        name: "member_warning",
        severity: Warning,
        subject: "member",
        next_step: "The member's stderr has the details, and docs/reference/health.md has the remedy.",
    }

    /// A seed has a health warning.
    SEED_WARNING {
        name: "seed_warning",
        severity: Warning,
        subject: "seed",
        next_step: "docs/reference/health.md has the remedy.",
    }

    /// The loss of one more seed would end the quorum, all leases, or the lease of a leader or a shard owner.
    NO_FAULT_TOLERANCE {
        name: "no_fault_tolerance",
        severity: Warning,
        subject: "cluster",
        next_step: "Stop no seed unless `coterie seed-can-stop` allows it. Repair the other seeds and their links, or \
                    add some with `coterie seed-add`.",
    }

    /// The seeds have had no quorum within the last hour.
    PAST_OUTAGE {
        name: "past_outage",
        severity: Note,
        subject: "cluster",
        next_step: "`coterie explain --since 1h` shows the work that stopped.",
    }

    /// Members have gone with a health warning within the last hour, and have not returned.
    FORMER_WARNING {
        name: "former_warning",
        severity: Note,
        subject: "member",
        next_step: "If they should be running, read their stderr. The warning may be why they cannot start.",
    }

    /// One worker has released a shard three times in a row without a request, each time within 65 s.
    SHARD_RELEASED {
        name: "shard_released",
        severity: Note,
        subject: "shard_group",
        next_step: "That is normal for a worker that releases after each batch. If its work fails, let it report the \
                    failure, so that the shard moves.",
    }

    /// An operator has drained members.
    DRAIN {
        name: "drain",
        severity: Note,
        subject: "member",
        next_step: "When the maintenance is over, run `coterie drain` with --undo.",
    }

    /// The cluster is configured with one seed.
    SINGLE_SEED {
        name: "single_seed",
        severity: Note,
        subject: "cluster",
        next_step: "For production, run three seeds.",
    }
}
