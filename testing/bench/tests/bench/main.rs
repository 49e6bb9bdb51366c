//! Runs the benchmarks. They load the machine, so Cargo runs these tests only by name. None asserts a speed.
//!
//! `.ci/full benchmarks` runs `small`, and `.ci/search benchmarks` runs `large`.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

#[path = "../command/mod.rs"]
mod command;
mod large;
mod small;

use command::{command, text_results};
use serde_json::Value;

/// Runs a benchmark with `--json`, and returns the results.
fn json_results(args: &[&str]) -> Vec<Value> {
    let text = text_results(&[args, &["--json"]].concat());
    let document: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert!(document["complete"] == true && document["benchmark"].is_string(), "{text}");
    document["results"].as_array().unwrap().clone()
}

/// Returns the value of `key` in the result named `name`.
fn number(results: &[Value], name: &str, key: &str) -> f64 {
    let value = results.iter().find(|result| result["name"] == name).and_then(|result| result[key].as_f64());
    value.unwrap_or_else(|| panic!("no {key} of {name:?} in {results:?}"))
}
