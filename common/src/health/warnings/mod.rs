//! Health warnings: a node's reports of lasting problems.
//!
//! A node that cannot do its work can look healthy from outside. It therefore logs each problem once when the problem
//! has persisted, and once when it has cleared. In between, the node's status lists it.
//!
//! This file declares every kind of warning. To add one, declare it here and pass the constant to `set_warning`. Then
//! regenerate `docs/reference/health.md`, to which the links in the declarations are relative. A released key never changes.
//!
//! One protocol decision depends on a warning: peers and observers learn of a seed's rejoin period from
//! [`MEMBERS_REJOINING`] in its status.

mod kind;
mod received;
mod table;

pub use kind::{Detail, Kind, Nodes, Warning};
pub use received::Received;
pub use table::{WARN_AFTER, Warnings};

use crate::state::pinned;

/// Declares a constant for each kind, and lists them in `ALL`. The fields after `remedy` are optional.
macro_rules! kinds {
    ($($name:ident {
        key: $key:expr, nodes: $nodes:expr, detail: $detail:expr, meaning: $meaning:literal, remedy: $remedy:literal,
        $($field:ident: $value:expr,)*
    })*) => {
        $(
            #[doc = $meaning]
            pub const $name: Kind = Kind { $($field: $value,)* ..Kind::new($key, $nodes, $detail, $meaning, $remedy) };
        )*

        /// Every kind, in the order of the manual.
        pub const ALL: &[&Kind] = &[$(&$name),*];
    };
}

kinds! {
    NOT_IN_CLUSTER {
        key: "not in a cluster yet",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The seed waits for other listed seeds, or for `seed-add`.",
        remedy: "Start the seeds that the detail names, or [add this \
                 seed](../operate/change-seeds.md#add-a-seed). See also \
                 [Recovery](../operate/recovery.md#a-new-cluster-does-not-bootstrap).",
    }

    CANNOT_COMMIT {
        key: "this seed cannot commit changes",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "There is no quorum or no leader, the other seeds answer too late, or this seed is behind.",
        remedy: "Start or reconnect the seeds that the detail names. If this seed is behind, check its disk and \
                 the MTU of its links. On a slow network, [raise the failure timeout](../operate/tuning.md). If \
                 directories are lost, see [Recovery](../operate/recovery.md).",
    }

    SEED_NOT_CONNECTED {
        key: "seed *address* is not connected",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The other seed refuses connections, does not answer, does not resolve, or belongs to \
                  another cluster.",
        remedy: "Check its process, the firewall, DNS and the seed lists.",
    }

    SEED_LINK_SLOW {
        key: "the link to another seed is slow",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "For 5 s, the round trip to the named seed has exceeded five Raft heartbeats, 500 ms by \
                  default. The time that queued data needs at the [supported \
                  bandwidth](../operate/tuning.md#supported-delay-and-bandwidth) does not count.",
        remedy: "Check that link and the load of both hosts, move the seed, or raise `--failure-timeout` on \
                 all nodes.",
    }

    RAFT_CONNECTION_DOWN {
        key: "a seed is connected, but its Raft connection is down",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "Raft uses a separate connection to the same port, and that connection fails.",
        remedy: "Check the connection limits of both seeds and of any proxy between them.",
    }

    VOTER_CHANGE_BLOCKED {
        key: "a change of voters is blocked",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "Too few of the new voters are available to complete a seed change.",
        remedy: "Start the seeds that the detail names. Keep a removed seed running until the warning ends.",
    }

    MEMBERS_REJOINING {
        key: pinned::REJOIN_WARNING,
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The seed is in its [rejoin period](../concepts/outages.md#the-rejoin-period), and lists \
                  no members.",
        remedy: "Wait. It ends by itself if the seeds have a quorum.",
        is_urgent: true,
    }

    NOT_SECURE_YET {
        key: "the cluster is not secure yet",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The leader's list has keys, but none for one of the cluster's seeds.",
        remedy: "Add that seed to the list, run `coterie keygen`, distribute the files, and restart the \
                 seeds.",
    }

    SCOPES_NOT_ISOLATED {
        key: "scopes give no isolation",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The seed runs with `--admit open`, and a member has a [scoped \
                  token](../operate/teams.md).",
        remedy: "Give every client a token, then restart the seeds one at a time without that option.",
    }

    NEARLY_FULL {
        key: "the cluster is nearly full",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The members, tags or instances take at least 90% of a \
                  [limit](limits.md#size-of-the-view-and-the-catalog).",
        remedy: "For `tag_pool_bytes`, shorten the largest tags. For `instances` and `instance_bytes`, remove \
                 instances or shorten their metadata. Otherwise split the cluster.",
    }

    MEMBER_LINK_SLOW {
        key: "the link to a member is slow",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "For several seconds, connections to the named member have taken over 500 ms to open. A \
                  longer `--failure-timeout` scales that limit. The warning names one member, even if \
                  several are slow.",
        remedy: "Check that link for congestion, or raise `--failure-timeout` on all nodes.",
    }

    CANNOT_PROBE {
        key: "this seed cannot probe or vote",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "For 10 s every probe has failed for lack of file descriptors, ports or a route, or \
                  because the seed stalled.",
        remedy: "Raise the open-file limit, and check the ephemeral ports, the routes and the CPU quota.",
    }

    MEMBER_LINK_TOO_SLOW {
        key: "the link to a member is too slow",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "Within the last minute, a transfer fell 5 s behind the minimum rate of 1 KiB/s. The \
                  detail names up to 8 members.",
        remedy: "Check the bandwidth and the packet loss between this seed and those addresses.",
    }

    DISK_SLOW {
        key: "the disk is slow",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "A write took at least 500 ms within the last 10 s.",
        remedy: "Move the data directory to a faster or less busy disk.",
    }

    DISK_STALLED {
        key: "disk",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "A write has been stalled for 1 s. A leader transfers leadership.",
        remedy: "Check the disk.",
        is_urgent: true,
    }

    STORE_LOST {
        key: "this seed's store is gone, so a restart would lose its data",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The data directory or its store was deleted, moved or replaced. The seed still works with \
                  the open file.",
        remedy: "Run `coterie backup save` now, and restart no seed before that. Then [replace each such \
                 seed](../operate/recovery.md#a-running-seeds-store-is-gone).",
        is_urgent: true,
    }

    CONNECTION_LIMIT {
        key: "connection limit reached",
        nodes: Nodes::Seeds,
        detail: Detail::Public,
        meaning: "The seed has as many connections as its open-file limit allows.",
        remedy: "Raise the limit. See [Limits](limits.md).",
    }

    ADDRESS_LOST {
        key: "this host no longer has the peer's address",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer uses `auto` or a name, and has found no [new \
                  address](addresses.md#when-a-hosts-address-changes).",
        remedy: "Repair the host's network, or update its name in DNS.",
    }

    NO_SEED_WITH_QUORUM {
        key: "no seed with a quorum is reachable",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer reaches no seed, or only seeds that are not ready. Its view may be stale.",
        remedy: "Check the network and the seeds' own warnings.",
    }

    NO_LEASE {
        key: "this peer has no lease and may have been removed",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "Fewer than a majority of the seeds currently grant it a lease.",
        remedy: "Check its connections to the seeds. If this recurs, use a longer `--lease`.",
    }

    LEASE_TOO_SHORT {
        key: "this peer's lease is too short for its round trips",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "One lost packet can end the lease, and with it the peer's leaderships and shards.",
        remedy: "Use the `--lease` that the warning names. The seeds' `--lease` must be at least as long.",
    }

    CANNOT_LEAD {
        key: "this peer cannot lead an election",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer is a candidate, and lacks the lease that it needs.",
        remedy: "Check that it reaches all seeds. At cluster version 8, they grant leases only with `--lease`.",
    }

    CANNOT_OWN_SHARDS {
        key: "this peer cannot own shards",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer is a candidate, and lacks the lease that it needs.",
        remedy: "Check that it reaches all seeds. At cluster version 8, they grant leases only with `--lease`.",
    }

    RELEASE_HANGS {
        key: "a release of a shard hangs",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The application has kept a shard for over 30 s after the request to release it.",
        remedy: "Make it [release the shard](../integrate/shard-groups.md#own-shards), or restart it.",
    }

    SHARD_FAILING {
        key: "the work on a shard keeps failing",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The application keeps releasing the named shard without a request, so the peer pauses it.",
        remedy: "Check the application's errors. After a repair, restart it, or wait up to a minute. After slow \
                 failures, wait up to 10 minutes.",
    }

    LEADER_FAILING {
        key: "a leader keeps failing",
        nodes: Nodes::Peers,
        detail: Detail::Public,
        meaning: "The peer [delays new campaigns](ownership.md#a-leader-that-keeps-failing) in the named \
                  election.",
        remedy: "Check the errors of the program that leads. An HTTP client that ends on purpose must send \
                 `DELETE`.",
    }

    WORKER_FAILING {
        key: "a worker of a shard group keeps failing",
        nodes: Nodes::Peers,
        detail: Detail::Public,
        meaning: "The peer [delays new candidacies](ownership.md#a-worker-that-keeps-failing) in the named \
                  group.",
        remedy: "Check the errors of the worker. An HTTP client that ends on purpose must send `DELETE`.",
    }

    CANDIDACY_REFUSED {
        key: "the seeds refuse a candidacy",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The group now has another number of shards, or a limit is reached. The peer retries at \
                  least every 5 s.",
        remedy: "Stop the workers that use the wrong number, or follow the detail.",
    }

    ELECTION_REFUSED {
        key: "a limit refuses a candidate in election *name*",
        nodes: Nodes::Peers,
        detail: Detail::Public,
        meaning: "Within the last 15 s, the peer or the seeds have refused a program's candidate. That is an outage \
                  if the election has no leader.",
        remedy: "The detail names the [limit](limits.md). Stop other candidates, or run the program on another host.",
        is_urgent: true,
    }

    GROUP_REFUSED {
        key: "a limit refuses a candidate in shard group *name*",
        nodes: Nodes::Peers,
        detail: Detail::Public,
        meaning: "Within the last 15 s, the peer or the seeds have refused a program's candidate. That is an outage \
                  if the group has no candidate.",
        remedy: "The detail names the [limit](limits.md). Stop other candidates, or run the program on another host.",
        is_urgent: true,
    }

    CLUSTER_TOO_OLD {
        key: "the cluster version is too low for this peer",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "Seeds of the previous release run the cluster below this release's oldest \
                  [version](compatibility.md#versions). The peer does not use them, and keeps retrying.",
        remedy: "Run `coterie upgrade` with the seeds' program. The peer then joins without a restart.",
        is_urgent: true,
    }

    NO_WITNESS {
        key: "this member has no witness",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The member cannot use the socket that it names as its [witness](../concepts/exits.md). After a \
                  crash, its successor would wait for its lease.",
        remedy: "Start the host's peer with `--socket`, and let the member's user write to that file. The \
                 member reconnects by itself.",
    }

    VIEW_INCOMPLETE {
        key: "this peer's view is incomplete",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer is in its [rejoin period](../concepts/outages.md#the-rejoin-period), and serves \
                  its former view or none.",
        remedy: "Wait. If it lasts, check that the peer has rejoined and that the seeds have a quorum.",
    }

    SERVICES_NOT_ADVERTISED {
        key: "this peer's services are not advertised",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The cluster has the [maximum number of instances](limits.md). The catalog keeps the peer's last \
                  committed services.",
        remedy: "Remove services.",
    }

    SERVICE_REFUSED {
        key: "a service of this peer is not advertised",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The seeds have rejected it, for example because of the token's [scope or \
                  quota](../operate/teams.md#rejected-requests). The peer's others are not affected.",
        remedy: "Remove it, or follow the detail. A token with a wider scope needs a restart.",
    }

    INSTANCE_REFUSED {
        key: "an instance of this peer is not registered",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The seeds have rejected it, for example because of the token's [scope or \
                  quota](../operate/teams.md#rejected-requests). The peer's others are not affected.",
        remedy: "Remove it, or follow the detail. A token with a wider scope needs a restart.",
    }

    UNHEALTHY_REGISTRATIONS {
        key: "unhealthy registrations fill this peer",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The registrations use three quarters of a [limit](limits.md#registrations), and a quarter \
                  of them is unhealthy. A program may register under a new ID at each start.",
        remedy: "Deregister the stale instances, and give their checks `deregister_after`.",
    }

    REGISTRATIONS_EDIT_MOVED {
        key: "an edit of the registrations file was moved to *file*",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The file was edited while the peer ran. The named copy has the edit.",
        remedy: "Register the changes over HTTP, and delete the copy.",
    }

    SERVICES_DIR_NOT_APPLIED {
        key: "an edit of --services-dir is not applied",
        nodes: Nodes::Peers,
        detail: Detail::Replaced("so a restart may fail"),
        meaning: "A [definition](../integrate/service-files.md#edit-a-file) is invalid, or conflicts with \
                  another instance. The previous definitions stay in use, but a restart would fail.",
        remedy: "Correct the named file.",
    }

    SAVED_REGISTRATION_CONFLICTS {
        key: "a saved registration conflicts with --services-dir",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer has not restored the named registration from its registrations file, because it \
                  conflicts with a [definition](../integrate/service-files.md).",
        remedy: "Change or remove that definition. The peer then restores the registration.",
    }

    REGISTRATIONS_NOT_SAVED {
        key: "the registrations are not saved",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The peer cannot write its registrations file, a write has stalled, or the file was damaged. \
                  A restart would lose the latest changes.",
        remedy: "Free disk space, create the file's directory again, or repair or remove the file. The peer \
                 retries every second.",
    }

    STATE_DIR_LOST {
        key: "this peer's state directory is gone",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The state directory or its lock file was deleted, moved or replaced. After a crash, the next peer \
                  would wait for this one's lease.",
        remedy: "Create the directory again, as the peer's user. If the peer has registrations, wait until it \
                 has saved them there. Then restart the peer while the seeds have a quorum, which ends this warning.",
        is_urgent: true,
    }

    STATE_DIR_UNWRITABLE {
        key: "this peer cannot write its state directory",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The [state directory](processes.md#the-state-directory) was read-only or full when the peer started. \
                  The peer uses what is there, and a restart loses every later change.",
        remedy: "Repair the directory or name another with `--state-dir`, and restart the peer. Use \
                 `--state-dir none` for a peer that needs no state.",
    }

    PROGRAMS_REFUSED {
        key: "this peer keeps refusing a program",
        nodes: Nodes::Peers,
        detail: Detail::Public,
        meaning: "The peer has [answered programs with status 403](http.md#refused-programs) at least three times, \
                  over at least 8 s. The warning ends within a minute after the last refusal.",
        remedy: "Find the program by `ACCESS_DENIED` in the peer's event log, or by its own errors. Give it the \
                 present secret of `--http-token`, or check the [scope](../operate/teams.md#rejected-requests) of \
                 the peer's token.",
        is_urgent: true,
    }

    NO_LINKS {
        key: "no link to any other peer",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The view has other members, but this peer is linked to none.",
        remedy: "Allow TCP connections between the peers' ports.",
    }

    TOKEN_FILE_UNUSABLE {
        key: "the token file is unusable, so this peer keeps its last token",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "Two reads in a row have found no usable join token in the token file.",
        remedy: "Write a valid [join token](credentials.md) to the file. The peer needs no restart.",
        is_urgent: true,
    }

    NEW_TOKEN_REJECTED {
        key: "the seeds reject the new token *ID* in the token file",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "The seeds refuse the token that has replaced the one with which the peer joined. The peer \
                  stays a member, and presents the token again.",
        remedy: "Follow the detail, or write another [join token](credentials.md) to the file.",
        is_urgent: true,
    }

    CANNOT_ACCEPT {
        key: "cannot accept connections",
        nodes: Nodes::All,
        detail: Detail::PublicOnSeeds,
        meaning: "Accepting a connection fails, usually for lack of file descriptors.",
        remedy: "Raise the open-file limit.",
    }

    CPU_THROTTLED {
        key: "a CPU quota throttles this node",
        nodes: Nodes::All,
        detail: Detail::Public,
        meaning: "The quota of the program's cgroup, or of a parent that it can see, has frozen it for at least \
                  half of the last 5 s. Library members do not check this.",
        remedy: "Raise or remove the quota, such as `CPUQuota=` or a container's CPU limit, or move other \
                 processes out of that cgroup.",
        // Scripts that were written before this warning must not fail for it.
        fails_doctor: false,
    }

    OUTPUT_BLOCKED {
        key: "cannot write to *output*",
        nodes: Nodes::All,
        detail: Detail::PublicOnSeeds,
        meaning: "A log file, stdout or stderr is full or blocked. The node keeps running and may drop \
                  lines.",
        remedy: "Free disk space, or fix the program that reads the pipe.",
    }

    CERTIFICATE_EXPIRING {
        key: "the HTTPS certificate needs renewal",
        nodes: Nodes::All,
        detail: Detail::PublicOnSeeds,
        meaning: "A certificate in `--http-cert` has expired, or has less than 7 days and less than a tenth \
                  of its lifetime left.",
        remedy: "Replace the files. The node needs no restart.",
        // Scripts that were written before this warning must not fail for it.
        fails_doctor: false,
    }

    PROCESS_UNKILLABLE {
        key: "a process cannot be killed",
        nodes: Nodes::Peers,
        detail: Detail::Private,
        meaning: "A process of a wrapped command or of a health check has \
                  [survived SIGKILL](processes.md#a-process-that-cannot-be-killed). A wrapper neither resigns nor \
                  leaves meanwhile.",
        remedy: "The member's stderr names the process. Kill it as root, or repair the device or the mount that it \
                 waits for.",
        is_urgent: true,
    }

    HOOK_FAILING {
        key: "*hook* is failing",
        nodes: Nodes::All,
        detail: Detail::Private,
        meaning: "A [hook](../integrate/hooks.md) cannot write its file, or its command fails. Only the \
                  node's own log has the command or the file. Other readers see the option, such as \
                  `--on-event`.",
        remedy: "Fix the error that the node has logged on stderr. The node retries automatically.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_keys_are_declared_once() {
        for key in coterie_test_support::manifest::entries("warnings.txt", "") {
            assert_eq!(ALL.iter().filter(|kind| kind.key == key).count(), 1, "{key}");
        }
    }
}
