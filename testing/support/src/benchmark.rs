//! Runs `coterie bench`, for the small runs in `cli/tests/bench.rs` and the large ones in
//! `cli/tests/benchmarks`.

use serde_json::Value;

use crate::{Observed, command};

/// The benchmarks that no release has, and that therefore have no released keys.
const UNRELEASED: [&str; 0] = [];

/// Runs a benchmark, which must succeed, and returns its output.
pub fn text_results(args: &[&str]) -> String {
    let output = command().arg("bench").args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Runs a benchmark with `--json`, checks that it prints its released keys, and returns the results.
pub fn json_results(args: &[&str]) -> Vec<Value> {
    let text = text_results(&[args, &["--json"]].concat());
    let document: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert!(document["complete"] == true && document["benchmark"].is_string(), "{text}");
    let results = document["results"].as_array().unwrap().clone();
    let mut observed = Observed::default();
    for result in &results {
        let name = result["name"].as_str().unwrap().trim().replace(',', "");
        // Each result of `fleet` starts with the size of its fleet.
        let name =
            name.split_once(' ').filter(|_| args[0] == "fleet").map_or(name.as_str(), |(_, rest)| rest);
        observed.add_json(&format!("{} [{name}]", args[0]), result);
    }
    if !UNRELEASED.contains(&args[0]) {
        observed.assert_covers("bench.txt", &format!("{} ", args[0]));
    }
    if args[0] == "fleet" && args.iter().any(|sizes| sizes.contains(',')) {
        observed.assert_covers("bench-fleets.txt", "");
    }
    results
}

/// Returns the value of `key` in the result named `name`.
pub fn number(results: &[Value], name: &str, key: &str) -> f64 {
    let value = results.iter().find(|result| result["name"] == name).and_then(|result| result[key].as_f64());
    value.unwrap_or_else(|| panic!("no {key} of {name:?} in {results:?}"))
}
