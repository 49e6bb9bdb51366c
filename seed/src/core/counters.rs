//! The seed's counters and their descriptions.

/// The name and description of every counter. A seed reports only the counters that are above zero.
pub const COUNTERS: [(&str, &str); 45] = [
    (
        "admissions_held_again",
        "Join ballots that were retried because the member that the joiner replaces changed",
    ),
    (
        "answers_unknown_here",
        "Requests whose committed entry did not reach this seed in time, because it lags or its disk hangs",
    ),
    (
        "ballots_held_again",
        "Death ballots that were retried because they were undecided or their evidence was too old",
    ),
    ("ballots_joined", "Death reports that were added to a ballot that was already open"),
    ("ballots_lost", "Death ballots that were rejected, usually because the member is alive"),
    ("ballots_of_absence", "Death ballots that the leader opened without a report from a peer"),
    ("ballots_undecided", "Death ballots in which too few seeds could judge; the leader retries them"),
    ("ballots_waited", "Death ballots that were queued because too many were open"),
    ("ballots_withdrawn", "Queued death ballots that were cancelled because the member reappeared"),
    ("connections_broken_off", "Connections that ended with a transport or protocol error"),
    ("connections_cut_off", "Connections that were closed because the remote end did not read"),
    (
        "connections_over_limit",
        "Connections that arrived at the seed's connection limit; each one evicts another or is closed soon",
    ),
    (
        "connections_with_a_host_over_limit",
        "Connections from a host that already held half of the connection limit",
    ),
    ("doubts_by_lease", "Death ballots that were opened because a member sent no ping for most of its lease"),
    (
        "elections_by_proof",
        "Elections that this seed started at once because a majority found the leader's process gone",
    ),
    (
        "errands_before_leading",
        "Forwarded requests that arrived before this seed knew that it was the leader",
    ),
    ("frames_out_of_place", "Messages that were ignored because they are not valid on a session"),
    (
        "hints_dropped",
        "Early notices of a suspicion that were dropped: over the rate limit, or not from or about a member",
    ),
    (
        "keys_refused",
        "Key changes that were rejected because they were stale or not signed by the previous key",
    ),
    (
        "log_connections_refused",
        "Raft connections that were rejected because they did not come from a known seed process",
    ),
    ("loops_late", "Times that this process stalled; it reads pending input before it judges any member"),
    ("members_back_after_silence", "Members that rejoined after they were removed for not responding"),
    (
        "mesh_frames_out_of_place",
        "Messages from other seeds that were ignored because their sender or connection was wrong",
    ),
    (
        "neighbours_over_limit",
        "Link reports that were ignored because they had too many links or came from a non-member",
    ),
    (
        "probes_of_one_connection",
        "Probes limited to one connection by the probe budget; such a probe cannot report silence",
    ),
    ("probes_over_limit", "Probes that were not started because too many were running"),
    ("proposals_failed", "Entries that Raft did not accept, usually because another seed became the leader"),
    ("proposals_over_limit", "Ballots in which this seed did not vote because too many waited for its log"),
    ("proposals_waited", "Ballots that waited for this seed's log to catch up"),
    ("reports_late", "Death reports about members that were already removed"),
    (
        "requests_dropped",
        "Requests that were dropped by a rate limit or before a leader was known; the client retries",
    ),
    ("requests_of_others", "Leave or tag requests that were ignored because the member did not issue them"),
    (
        "requests_undecided",
        "Death reports, leaves and tag changes that no quorum decided in time; the client retries",
    ),
    ("seeds_of_the_same_id", "Connections from a seed with this seed's ID, while this seed's log was empty"),
    ("sessions_behind", "Sessions that started with a view older than this seed's"),
    (
        "sessions_of_other_clusters",
        "Sessions that were rejected because the member belongs to another cluster",
    ),
    (
        "sessions_silent_together",
        "Times that most members went silent at once, so that this seed raised its own health score",
    ),
    ("voter_changes", "Changes of the Raft voter set that this seed started as the leader"),
    ("voter_changes_failed", "Changes of the Raft voter set that failed; the leader retries them"),
    (
        "votes_by_what_was_heard",
        "Votes for \"alive\" that needed no probe, because the member had just sent a message",
    ),
    ("votes_of_others", "Votes that were ignored because one seed sent them in the name of another"),
    (
        "votes_out_of_place",
        "Votes that were ignored: duplicates, votes for closed ballots, and votes of non-voters",
    ),
    ("votes_unsigned", "Votes that were ignored in a secure cluster because they had no valid signature"),
    (
        "votes_withheld",
        "Death votes, replacing-join votes and revocations that were withheld because the member may hold a lease",
    ),
    (
        "votes_without_evidence",
        "Death votes that were discarded because their probe result was missing or too old",
    ),
];

/// Returns the description of a counter, or `None` if this version does not know the name.
pub fn explain(name: &str) -> Option<&'static str> {
    COUNTERS.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}
