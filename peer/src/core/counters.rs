//! The peer's counters.

coterie_common::counters! {
    AccessDenied "access_denied" "Requests that were refused because of their credential or their source";
    ConnectionsBrokenOff "connections_broken_off" "Connections that ended with a transport or protocol error";
    ConnectionsOverLimit "connections_over_limit" "Connections that arrived at the peer's connection limit";
    ConnectionsWithAHostOverLimit "connections_with_a_host_over_limit"
        "Connections from a host that already held half of the connection limit";
    DialsMetOtherRunId "dials_met_other_run_id"
        "Dials that reached a different incarnation than the one in this peer's view";
    DialsSuperfluous "dials_superfluous"
        "Dials that were closed after the handshake because the peer already had enough links";
    EpochResets "epoch_resets" "Times that this peer discarded its view because the seeds have a different history";
    FramesOutOfPlace "frames_out_of_place" "Messages that were ignored because they are not valid on a link";
    GossipDuplicates "gossip_duplicates" "Broadcasts that were received again and dropped";
    GossipEarlyOverLimit "gossip_early_over_limit"
        "Broadcasts from a member not yet in the view that were dropped: unsigned, or too many were held";
    GossipForged "gossip_forged" "Broadcasts that were dropped because their signature did not match a known member";
    GossipReceived "gossip_received" "New broadcasts that this peer received";
    GossipHeldOverLimit "gossip_held_over_limit"
        "Broadcasts that were dropped because too many arrived before the link's handshake was complete";
    GossipLeftOut "gossip_left_out" "Broadcasts that were not sent to a neighbour because its send queue was full";
    GossipMissed "gossip_missed" "Broadcasts that this peer may have missed, as its GOSSIP_MISSED events estimate them";
    GossipRepaired "gossip_repaired" "Broadcasts that were sent on request, because a neighbour had missed them or they are large";
    GossipReplays "gossip_replays" "Broadcasts that were dropped because their sequence number was already seen";
    GossipUnknownOrigin "gossip_unknown_origin"
        "Broadcasts that were dropped because their sender has departed and this peer does not know its key";
    GossipUnsound "gossip_unsound"
        "Broadcasts that were dropped because they were too large or their ID did not match their content";
    HellosOutOfPlace "hellos_out_of_place"
        "Handshakes that were ignored because the connection had already completed one";
    HellosWaited "hellos_waited" "Handshakes that waited for their sender to appear in this peer's view";
    HistoryChecks "history_checks" "Times that this peer compared its view with the committed state of the seeds";
    JuriesAlive "juries_alive" "Suspicions that ended because the other peers found the suspect alive";
    JuriesUndecided "juries_undecided"
        "Suspicions that were reported to the seeds although the other peers reached no majority";
    JurorsReplaced "jurors_replaced" "Requests to confirm a suspicion that were sent to a substitute peer";
    JurorsUndecided "jurors_undecided" "Answers from peers that could not confirm or refute a suspicion";
    LinksDuplicate "links_duplicate" "Second connections to the same neighbour; one of the two is closed";
    LinksRefusedFull "links_refused_full"
        "Links that were rejected because this peer had its maximum number of neighbours";
    LinksSilentTogether "links_silent_together"
        "Times that most links went silent at once, so that this peer raised its own health score";
    LoopsLate "loops_late" "Times that this process stalled; pings that went unanswered during a stall do not count";
    MembersDied "members_died" "Members that were declared dead while this peer ran";
    MembersJoined "members_joined" "Members that joined while this peer ran, including those that replaced another";
    MembersLeft "members_left" "Members that left gracefully while this peer ran";
    MembersReplaced "members_replaced"
        "Members that a new process at the same address replaced before their death was detected";
    MessagesUnfit "messages_unfit" "Broadcast requests that were dropped because the sender's name was too long";
    OwnRemovals "own_removals" "Times that the seeds removed this peer although it was running";
    ProbesAbstained "probes_abstained" "Probes that ended without a verdict";
    ProbesOfOneConnection "probes_of_one_connection"
        "Probes limited to one connection by the probe budget; such a probe cannot report silence";
    ProbesOverLimit "probes_over_limit" "Probes that were not started because too many were running";
    QuestionsAnsweredFromMemory "questions_answered_from_memory"
        "Requests to confirm a suspicion that were answered from a recent result, without a probe";
    ReportsRejected "reports_rejected"
        "Death reports that the seeds rejected because the suspect is alive or is not a member";
    ReportsRepeated "reports_repeated" "Death reports that were sent again";
    ReportsUndecided "reports_undecided" "Death reports that the seeds could not decide";
    RequestsOfOtherClusters "requests_of_other_clusters"
        "Requests to confirm a suspicion that were ignored because they came from another cluster";
    SeedsChanged "seeds_changed" "Times that this peer received a newer seed list";
    SessionFramesOutOfPlace "session_frames_out_of_place"
        "Messages from a seed that were ignored because they are not valid on a session";
    SessionGaps "session_gaps" "Pushes that this peer discarded because changes were missing";
    SuspectRequestsOverLimit "suspect_requests_over_limit"
        "Requests to confirm a suspicion that got no verdict because too many waited for one probe";
    SuspicionsCoolingDown "suspicions_cooling_down"
        "Suspicions that were suppressed because the member was recently found alive";
    SuspicionsJoined "suspicions_joined" "Suspicions that were merged into an existing suspicion of the same member";
    SuspicionsOverLimit "suspicions_over_limit" "Suspicions that were dropped because too many were open";
    ViewsWhole "views_whole" "Times that a seed sent the whole view in place of changes";
    VotesUnasked "votes_unasked"
        "Answers about a suspect that were ignored because this peer had not requested them or already had them";
    VotesUndecided "votes_undecided" "Requests to confirm a suspicion that this peer could not confirm or refute";
}
