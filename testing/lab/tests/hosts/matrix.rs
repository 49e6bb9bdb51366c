//! Runs `lab matrix` with faults that need no disk.

use serde_json::Value;

use super::common::run;

/// The time limit for recovery. It exceeds every measured value, and is still acceptable to a user.
const WORKS_WITHIN_MS: f64 = 3_000.0;

pub(crate) fn all_others_go_on_whatever_happens_to_a_leader_or_a_peer() {
    let faults = "kill,pause,mute,deadlock,starve,descriptors";
    let ran = run(&["matrix", "--faults", faults, "--victims", "peer,leader", "--rounds", "1", "--json"]);
    let told: Value = serde_json::from_slice(&ran.stdout).unwrap();
    let lines = told["results"].as_array().unwrap();
    assert_eq!(lines.len(), 12, "{told}{}", String::from_utf8_lossy(&ran.stderr));
    for line in lines {
        let most = line["works_again_max_ms"].as_f64();
        assert!(most.is_some_and(|most| most < WORKS_WITHIN_MS), "{line}");
    }
}
