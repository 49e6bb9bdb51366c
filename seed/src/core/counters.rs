//! The seed's counters.

coterie_common::counters! {
    AccessDenied "access_denied" "Requests that were refused because of their credential or their source";
    AdmissionsRetried "admissions_retried"
        "Join ballots that were retried because the member that the joiner replaces changed";
    AnswersUnknownHere "answers_unknown_here"
        "Requests whose committed entry did not reach this seed in time, because it lags or its disk hangs";
    BallotsRetried "ballots_retried"
        "Death ballots that were retried because they were undecided or their evidence was too old";
    BallotsJoined "ballots_joined" "Death reports that were added to a ballot that was already open";
    BallotsRejected "ballots_rejected" "Death ballots that were rejected, usually because the member is alive";
    BallotsOfAbsence "ballots_of_absence" "Death ballots that the leader opened without a report from a peer";
    BallotsUndecided "ballots_undecided" "Death ballots in which too few seeds could judge; the leader retries them";
    BallotsWaited "ballots_waited" "Death ballots that were queued because too many were open";
    BallotsWithdrawn "ballots_withdrawn" "Queued death ballots that were cancelled because the member reappeared";
    BroadcastsUnacknowledged "broadcasts_unacknowledged"
        "Messages that this seed passed to a peer that did not acknowledge them; each sender got an error";
    CampaignsEnded "campaigns_ended"
        "Members whose campaigns the seeds ended while this seed ran, because they had no lease";
    ConnectionsBrokenOff "connections_broken_off" "Connections that ended with a transport or protocol error";
    ConnectionsCutOff "connections_cut_off" "Connections that were closed because the remote end did not read";
    ConnectionsOverLimit "connections_over_limit"
        "Connections that arrived at the seed's connection limit; each one evicts another or is closed soon";
    ConnectionsWithAHostOverLimit "connections_with_a_host_over_limit"
        "Connections from a host that already held half of the connection limit";
    ElectionsByProof "elections_by_proof"
        "Elections that this seed started at once because a majority found the leader's process gone";
    RequestsBeforeLeading "requests_before_leading"
        "Forwarded requests that arrived before this seed knew that it was the leader";
    ExitsProved "exits_proved" "Members whose exit a witness has proved, so that this seed did not wait for their lease";
    ExitsRejected "exits_rejected"
        "Reports of an exit that were ignored: for another cluster or run, or without a valid signature";
    FramesOutOfPlace "frames_out_of_place" "Messages that were ignored because they are not valid on a session";
    HintsDropped "hints_dropped"
        "Early notices of a suspicion that were dropped: over the rate limit, or not from or about a member";
    KeysRefused "keys_refused"
        "Key changes that were rejected because they were stale or not signed by the previous key";
    LogConnectionsRefused "log_connections_refused"
        "Raft connections that were rejected because they did not come from a known seed process";
    LoopsLate "loops_late" "Times that this process stalled; it reads pending input before it judges any member";
    MembersBackAfterSilence "members_back_after_silence"
        "Members that rejoined after they were removed for not responding";
    MembersDied "members_died" "Members that were declared dead while this seed ran";
    MembersJoined "members_joined" "Members that joined while this seed ran, including those that replaced another";
    MembersLeft "members_left" "Members that left gracefully while this seed ran";
    MembersReplaced "members_replaced"
        "Members that a new process at the same address replaced before their death was detected";
    MeshFramesOutOfPlace "mesh_frames_out_of_place"
        "Messages from other seeds that were ignored because their sender or connection was wrong";
    NeighboursOverLimit "neighbours_over_limit"
        "Link reports that were ignored because they had too many links or came from a non-member";
    ProbesOfOneConnection "probes_of_one_connection"
        "Probes limited to one connection by the probe budget; such a probe cannot report silence";
    ProbesOverLimit "probes_over_limit" "Probes that were not started because too many were running";
    ProposalsFailed "proposals_failed"
        "Entries that Raft did not accept, usually because another seed became the leader";
    ProposalsOverLimit "proposals_over_limit"
        "Ballots in which this seed did not vote because too many waited for its log";
    ProposalsWaited "proposals_waited" "Ballots that waited for this seed's log to catch up";
    ReportsLate "reports_late" "Death reports about members that were already removed";
    RequestsDropped "requests_dropped"
        "Requests that were dropped by a rate limit or before a leader was known; the client retries";
    RequestsOfOthers "requests_of_others"
        "Leave or tag requests that were ignored because the member did not issue them";
    RequestsUndecided "requests_undecided"
        "Death reports, leaves and tag changes that no quorum decided in time; the client retries";
    SeedsOfTheSameId "seeds_of_the_same_id"
        "Connections from a seed with this seed's ID, while this seed's log was empty";
    SessionBytesSent "session_bytes_sent" "Bytes of the messages that this seed sent to members and observers";
    SessionsBehind "sessions_behind" "Sessions that started with a view older than this seed's";
    SessionsOfOtherClusters "sessions_of_other_clusters"
        "Sessions that were rejected because the member belongs to another cluster";
    SessionsSilentTogether "sessions_silent_together"
        "Times that most members went silent at once, so that this seed raised its own health score";
    VoterChanges "voter_changes" "Changes of the Raft voter set that this seed started as the leader";
    VoterChangesFailed "voter_changes_failed" "Changes of the Raft voter set that failed; the leader retries them";
    VotesAliveByRecentTraffic "votes_alive_by_recent_traffic"
        "Votes for \"alive\" that needed no probe, because the member had just sent a message";
    VotesOfOthers "votes_of_others" "Votes that were ignored because one seed sent them in the name of another";
    VotesOutOfPlace "votes_out_of_place"
        "Votes that were ignored: duplicates, votes for closed ballots, and votes of non-voters";
    VotesUnsigned "votes_unsigned" "Votes that were ignored in a secure cluster because they had no valid signature";
    VotesWithheld "votes_withheld"
        "Death votes, replacing-join votes and revocations that were withheld because the member may hold a lease";
    VotesWithoutEvidence "votes_without_evidence"
        "Death votes that were discarded because their probe result was missing or too old";
}
