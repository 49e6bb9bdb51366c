//! The peer's counters and their descriptions.

/// The name and description of every counter. A peer reports only the counters that are above zero.
pub const COUNTERS: [(&str, &str); 42] = [
    ("dials_met_another_life", "Dials that reached a different incarnation than the one in this peer's view"),
    (
        "dials_superfluous",
        "Dials that were closed after the handshake because the peer already had enough links",
    ),
    ("epoch_resets", "Times that this peer discarded its view because the seeds have a different history"),
    ("frames_out_of_place", "Messages that were ignored because they are not valid on a link"),
    ("gossip_duplicates", "Broadcasts that were received again and dropped"),
    (
        "gossip_early_over_limit",
        "Broadcasts from a member not yet in the view that were dropped: unsigned, or too many were held",
    ),
    ("gossip_forged", "Broadcasts that were dropped because their signature did not match a known member"),
    ("gossip_heard", "New broadcasts that this peer received"),
    (
        "gossip_held_over_limit",
        "Broadcasts that were dropped because too many arrived before the link's handshake was complete",
    ),
    ("gossip_repaired", "Broadcasts that were resent to a neighbour that had missed them"),
    ("gossip_replays", "Broadcasts that were dropped because their sequence number was already seen"),
    (
        "gossip_unsound",
        "Broadcasts that were dropped because they were too large or their ID did not match their content",
    ),
    ("hellos_out_of_place", "Handshakes that were ignored because the connection had already completed one"),
    ("hellos_waited", "Handshakes that waited for their sender to appear in this peer's view"),
    ("history_checks", "Times that this peer compared its view with the committed state of the seeds"),
    ("juries_alive", "Suspicions that ended because the other peers found the suspect alive"),
    (
        "juries_undecided",
        "Suspicions that were reported to the seeds although the other peers reached no majority",
    ),
    ("jurors_replaced", "Requests to confirm a suspicion that were sent to a substitute peer"),
    ("jurors_undecided", "Answers from peers that could not confirm or refute a suspicion"),
    ("links_duplicate", "Second connections to the same neighbour; one of the two is closed"),
    ("links_refused_full", "Links that were rejected because this peer had its maximum number of neighbours"),
    (
        "links_silent_together",
        "Times that most links went silent at once, so that this peer raised its own health score",
    ),
    ("loops_late", "Times that this process stalled; pings that went unanswered during a stall do not count"),
    ("messages_unfit", "Broadcast requests that were dropped because the sender's name was too long"),
    ("probes_abstained", "Probes that ended without a verdict"),
    (
        "probes_of_one_connection",
        "Probes limited to one connection by the probe budget; such a probe cannot report silence",
    ),
    ("probes_over_limit", "Probes that were not started because too many were running"),
    (
        "questions_answered_from_memory",
        "Requests to confirm a suspicion that were answered from a recent result, without a probe",
    ),
    (
        "reports_rejected",
        "Death reports that the seeds rejected because the suspect is alive or is not a member",
    ),
    ("reports_repeated", "Death reports that were sent again"),
    ("reports_undecided", "Death reports that the seeds could not decide"),
    (
        "requests_of_other_clusters",
        "Requests to confirm a suspicion that were ignored because they came from another cluster",
    ),
    ("seeds_changed", "Times that this peer received a newer seed list"),
    (
        "session_frames_out_of_place",
        "Messages from a seed that were ignored because they are not valid on a session",
    ),
    ("session_gaps", "Times that this peer found changes missing and requested them"),
    (
        "suspect_requests_over_limit",
        "Requests to confirm a suspicion that got no verdict because too many waited for one probe",
    ),
    (
        "suspicions_cooling_down",
        "Suspicions that were suppressed because the member was recently found alive",
    ),
    ("suspicions_joined", "Suspicions that were merged into an existing suspicion of the same member"),
    ("suspicions_over_limit", "Suspicions that were dropped because too many were open"),
    ("views_whole", "Times that a seed sent the whole view in place of changes"),
    (
        "votes_unasked",
        "Answers about a suspect that were ignored because this peer had not requested them or already had them",
    ),
    ("votes_undecided", "Requests to confirm a suspicion that this peer could not confirm or refute"),
];

/// Returns the description of a counter, or `None` if this version does not know the name.
pub fn explain(name: &str) -> Option<&'static str> {
    COUNTERS.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}
