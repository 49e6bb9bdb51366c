//! Runs `coterie bench`, for the small runs in `cli/tests/bench.rs` and the large ones in
//! `cli/tests/benchmarks`.

use serde_json::Value;

use crate::command;

/// Runs a benchmark, which must succeed, and returns its output.
pub fn text_results(args: &[&str]) -> String {
    let output = command().arg("bench").args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Runs a benchmark with `--json` and returns the results.
pub fn json_results(args: &[&str]) -> Vec<Value> {
    let text = text_results(&[args, &["--json"]].concat());
    let document: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert!(document["complete"] == true && document["benchmark"].is_string(), "{text}");
    document["results"].as_array().unwrap().clone()
}

/// Returns the value of `key` in the result named `name`.
pub fn number(results: &[Value], name: &str, key: &str) -> f64 {
    let value = results.iter().find(|result| result["name"] == name).and_then(|result| result[key].as_f64());
    value.unwrap_or_else(|| panic!("no {key} of {name:?} in {results:?}"))
}
