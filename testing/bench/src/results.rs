//! Benchmark output: lines of text as results arrive, or one JSON object at the end.

use std::fmt::Display;

use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value};

use super::Series;

/// Command-line options for the output of a benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ResultsArgs {
    /// Print one JSON object at the end instead of a table
    #[arg(long, help_heading = "Output")]
    json: bool,
}

/// The results of one benchmark so far.
#[derive(Debug, Serialize)]
pub(crate) struct Results {
    #[serde(skip)]
    json: bool,
    /// The benchmark's title.
    benchmark: String,
    results: Vec<ResultLine>,
    /// Whether the benchmark finished. If it did not, the error is on stderr.
    complete: bool,
}

/// One named result. The name of each value includes its unit.
#[derive(Debug, Serialize)]
struct ResultLine {
    name: String,
    #[serde(flatten)]
    values: Map<String, Value>,
}

impl Results {
    /// Starts the output of a benchmark. In text mode, prints the title.
    pub(crate) fn new(benchmark: String, args: ResultsArgs) -> Self {
        if !args.json {
            println!("{benchmark}");
        }
        Results { json: args.json, benchmark, results: Vec::new(), complete: false }
    }

    /// Prints a line in text mode only.
    pub(crate) fn print_line(&self, line: impl Display) {
        if !self.json {
            println!("{line}");
        }
    }

    /// Adds a result: `line` for the text output, and `name` and `values` for the JSON output.
    pub(crate) fn add<V: Clone + Into<Value>>(
        &mut self,
        name: &str,
        line: impl Display,
        values: &[(&str, V)],
    ) {
        self.print_line(line);
        let values = values.iter().map(|(name, value)| ((*name).to_owned(), value.clone().into())).collect();
        self.results.push(ResultLine { name: name.to_owned(), values });
    }

    /// Adds the statistics of a series of durations.
    pub(super) fn add_series(&mut self, name: &str, figures: &Series) {
        self.add(name, format_args!("{name:<14} {figures}"), &figures.values());
    }

    /// Marks the benchmark as finished.
    pub(crate) fn finish(&mut self) {
        self.complete = true;
    }
}

/// Prints the JSON on drop, so that a failed benchmark still reports its partial results.
impl Drop for Results {
    fn drop(&mut self) {
        if self.json {
            println!("{}", serde_json::json!(self));
        }
    }
}
