//! The first names of the knobs that were renamed.
//!
//! The hash of a knob's first name selects its value in a simulation. This table lets a knob be renamed without changing
//! the run that an RNG seed or a saved plan produces.

/// Pairs of a knob's name and its first name.
const FORMER_NAMES: &[(&str, &str)] = &[
    ("ABSENCE_BACKOFF", "seed/absence/AGAIN"),
    ("ANSWER_MARGIN", "ANSWER_TRAVELS"),
    ("BALLOT_BACKOFF", "HELD_AGAIN_AFTER"),
    ("BREAK_RESULT_TTL", "ANSWERS_BREAKS_FOR"),
    ("CHANGES_REQUEST_DELAY", "ASKS_FOR_NEWS"),
    ("CHANGE_RETRY_AFTER", "CHANGE_AGAIN"),
    ("CHECK_INTERVAL", "PIECES_EVERY"),
    ("CLEAR_AFTER", "common/troubles/SETTLES"),
    ("CLOCK_DRIFT_PERCENT", "CLOCKS_DIFFER"),
    ("CLUSTER_ID_TIMEOUT", "GREETS_WITHIN"),
    ("COOL_DOWN_MAX", "peer/cool_down/MOST"),
    ("COOL_DOWN_MIN", "peer/cool_down/FIRST"),
    ("CRASH_REPORT_TTL", "FOUND_FOR"),
    ("DECAY_INTERVAL", "common/local_health/LASTS"),
    ("DIAL_BACKOFF", "peer/dials/RESTS"),
    ("DIAL_TIME_MAX", "peer/dials/DIAL_TIME_MAX"),
    ("DIRECTORY_INTERVAL_MIN", "DIRECTORY_TOLD_EVERY"),
    ("ELECTION_STAGGER", "STANDS_AFTER"),
    ("FAILURES_BEFORE_BACKOFF", "REFUSALS_IN_A_ROW"),
    ("FAILURE_TIMEOUT", "patience"),
    ("FIRST_ATTEMPT_TIMEOUT", "FIRST_ANSWERS"),
    ("FULL_SEED_DELAY", "FULL_FOR"),
    ("HELLO_WAIT_MAX", "HELLO_WAITS"),
    ("JOIN_WAIT_MAX", "JOIN_SETTLES"),
    ("JOIN_WARNING_INTERVAL", "WAITING_SAID_EVERY"),
    ("JSON_TIMEOUT", "peer/round_trips/JSON"),
    ("LATENESS_HALF_LIFE", "common/local_health/LATENESS_HALVED"),
    ("LEAVE_RETRY", "LEAVE_AGAIN"),
    ("MAJORITY_WAIT", "OTHERS_ANSWER"),
    ("MEMBERS_LISTED_PER_SECOND", "MEMBERS_TOLD_PER_SECOND"),
    ("MEMBERS_PER_REJOIN", "seed/returns/MEMBERS_FOR_EACH"),
    ("NEIGHBOURS_FIRST", "NEIGHBOURS_JUDGE"),
    ("OWN_PROBE_FIRST", "LOOKS_FIRST"),
    ("PAUSE_THRESHOLD", "common/local_health/STOPPED"),
    ("PING_INTERVAL", "ping_interval"),
    ("PING_MISSES", "ping_misses"),
    ("PROBES_MIN", "peer/probes/PROBES_MIN"),
    ("PROBES_PER_REQUESTER_MAX", "PROBES_OF_ASKER_MAX"),
    ("PROBE_RETRY", "UNDECIDED_PAUSE"),
    ("PROBE_REUSE_TIME", "PROBE_SERVES_FOR"),
    ("REBALANCE_DELAY", "MOVES_AFTER"),
    ("RECENT_BREAK", "BREAK_COUNTS_FOR"),
    ("RECENT_FRAME", "peer/probes/HEARD_LATELY"),
    ("RECENT_TRAFFIC_WINDOW", "seed/voter/HEARD_LATELY"),
    ("RECHECK_INTERVAL", "ASKED_AGAIN_AFTER"),
    ("REDIAL", "peer/session/REDIAL"),
    ("REDIAL_DELAY", "REFUSAL_LASTS"),
    ("REGISTER_BACKOFF", "ASK_AGAIN"),
    ("REJECTED_RETRY", "REFUSED_AGAIN"),
    ("REJOINS_MIN", "seed/returns/MANY"),
    ("REJOIN_JITTER", "RETURN_SPREAD"),
    ("REJOIN_WINDOW", "RETURNS_COUNT_FOR"),
    ("REMOVED_JUROR_GRACE", "ENDED_LATELY"),
    ("REPAIR_INTERVAL", "REPAIR_AGAIN"),
    ("REPLACE_DELAY", "REPLACES_AFTER"),
    ("REPLACE_UNDECIDED_AFTER", "ASK_ANOTHER_AFTER"),
    ("REPORT_RETRY_SPREAD", "REPORTED_AGAIN_WITHIN"),
    ("ROSTER_TTL", "DEGREES_STAND_FOR"),
    ("SAMPLE_MAX", "peer/round_trips/SAMPLE_MAX"),
    ("SCAN_INTERVAL_MAX", "ALL_AT_LEAST"),
    ("SCAN_INTERVAL_PER_ITEM", "EVERY_FOR_EACH"),
    ("SEED_PROBES", "seed/probes/PROBES"),
    ("SEED_PROBES_MAX", "PROBES_OF_A_SEED_MAX"),
    ("SEED_PROBES_MIN", "seed/probes/PROBES_MIN"),
    ("SILENT_LINKS_MIN", "common/local_health/TOGETHER"),
    ("SPLIT_GRACE", "PIECES_FOR"),
    ("STALL_THRESHOLD", "common/local_health/LATE"),
    ("SUSPECT_AFTER_PINGS", "DOUBTED_AFTER"),
    ("TIMEOUT_MIN", "peer/round_trips/LEAST"),
    ("TOTAL_TIMEOUT", "peer/round_trips/TOGETHER"),
    ("TOTAL_TIMEOUT_DEGRADED", "peer/round_trips/TOGETHER_UNWELL"),
    ("UPDATE_RETRY", "UPDATE_AGAIN"),
    ("UPKEEP_INTERVAL", "seed/upkeep/EVERY"),
    ("WAITING_REQUESTS_MAX", "QUESTIONS_MAX"),
    ("WARN_AFTER", "TOLD_AFTER"),
    ("WARN_AGAIN_AFTER", "TOLD_AGAIN_AFTER"),
];

/// Returns the hash of the first name of the knob that is now called `name`.
pub(super) const fn stable_hash(name: &str) -> u64 {
    let current = hash(name);
    let mut at = 0;
    while at < FORMER_NAMES.len() {
        // A `const fn` cannot compare strings with `==`.
        if hash(FORMER_NAMES[at].0) == current {
            return hash(FORMER_NAMES[at].1);
        }
        at += 1;
    }
    current
}

/// Returns the FNV-1a hash of `name`.
const fn hash(name: &str) -> u64 {
    let bytes = name.as_bytes();
    let mut hash = 0xcbf2_9ce4_8422_2325;
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0100_0000_01b3);
        at += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_knob_keeps_its_hash() {
        for (name, former) in FORMER_NAMES {
            assert_eq!(stable_hash(name), hash(former), "{name}");
        }
        assert_eq!(stable_hash("JURY_MAX"), hash("JURY_MAX"));
    }
}
