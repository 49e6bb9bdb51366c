//! Runs `lab soak` with the delay and loss of an intercontinental link.

use serde_json::Value;

use super::common::run;

pub(crate) fn nobody_dies_of_the_way_between_two_continents() {
    let way = ["--network", "wan", "--delay", "65ms", "--jitter", "20ms", "--loss", "1"];
    let ran = run(&[&["soak", "--peers", "3", "--for", "15s", "--json"], &way[..]].concat());
    let told: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!(told["complete"], true, "{told}{}", String::from_utf8_lossy(&ran.stderr));
    let line =
        |name: &str| told["results"].as_array().unwrap().iter().find(|line| line["name"] == name).unwrap();
    assert_eq!(line("DEAD_CONFIRMED")["lines"], 0, "{told}");
    assert!(
        line("death")["known_after_ms"].as_f64() > Some(3.0 * 130.0),
        "confirming a death takes three round trips: {told}"
    );
}
