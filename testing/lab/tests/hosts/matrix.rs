//! Runs the benchmark `matrix` with faults that need no disk.

use serde_json::Value;

use super::benchmark_command;

/// The time limit for recovery. It exceeds every measured value, and is still acceptable to a user.
const RECOVERY_MS_MAX: f64 = 3_000.0;

pub(crate) fn cluster_recovers_from_leader_and_peer_faults() {
    let faults = "kill,pause,mute,deadlock,starve,descriptors";
    let output = benchmark_command()
        .args(["matrix", "--faults", faults, "--victims", "peer,leader", "--rounds", "1", "--json"])
        .output()
        .unwrap();
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    let lines = json["results"].as_array().unwrap();
    assert_eq!(lines.len(), 12, "{json}{}", String::from_utf8_lossy(&output.stderr));
    for line in lines {
        let max = line["works_again_max_ms"].as_f64();
        assert!(max.is_some_and(|max| max < RECOVERY_MS_MAX), "{line}");
    }
}
