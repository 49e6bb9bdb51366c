//! Runs the benchmark `loss` with the delay and loss of an intercontinental link.

use serde_json::Value;

use super::benchmark_command;

pub(crate) fn wan_delay_and_loss_remove_no_member() {
    let network_args = ["--network", "wan", "--delay", "65ms", "--jitter", "20ms", "--loss", "1"];
    let output = benchmark_command()
        .args([&["loss", "--peers", "3", "--for", "15s", "--json"], &network_args[..]].concat())
        .output()
        .unwrap();
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(json["complete"], true, "{json}{}", String::from_utf8_lossy(&output.stderr));
    let line =
        |name: &str| json["results"].as_array().unwrap().iter().find(|line| line["name"] == name).unwrap();
    assert_eq!(line("DEAD_CONFIRMED")["lines"], 0, "{json}");
    assert!(
        line("death")["known_after_ms"].as_f64() > Some(3.0 * 130.0),
        "confirming a death takes three round trips: {json}"
    );
}
