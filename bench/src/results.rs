//! What a benchmark finds: lines for people as soon as they are known, or one JSON object for programs at the end.

use std::fmt::Display;

use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value};

use super::Figures;

/// Command-line options for the output of a benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub struct ResultsArgs {
    /// Print one JSON object at the end instead of a table
    #[arg(long, help_heading = "Output")]
    json: bool,
}

/// What was found so far.
#[derive(Debug, Serialize)]
pub struct Results {
    #[serde(skip)]
    json: bool,
    /// What was measured.
    benchmark: String,
    results: Vec<ResultLine>,
    /// Whether that is all; if not, something went wrong, which stderr tells.
    complete: bool,
}

/// One line of the table: its name, and each value with its unit in its own name.
#[derive(Debug, Serialize)]
struct ResultLine {
    name: String,
    #[serde(flatten)]
    values: Map<String, Value>,
}

impl Results {
    /// Of a benchmark that has just begun, or ended.
    pub fn of(benchmark: String, args: ResultsArgs) -> Self {
        if !args.json {
            println!("{benchmark}");
        }
        Results { json: args.json, benchmark, results: Vec::new(), complete: false }
    }

    /// What only people are told: programs have it from the values.
    pub fn say(&self, line: impl Display) {
        if !self.json {
            println!("{line}");
        }
    }

    /// A line, and what is in it.
    pub fn add<V: Clone + Into<Value>>(&mut self, name: &str, line: impl Display, values: &[(&str, V)]) {
        self.say(line);
        let values = values.iter().map(|(name, value)| ((*name).to_owned(), value.clone().into())).collect();
        self.results.push(ResultLine { name: name.to_owned(), values });
    }

    /// A series of durations.
    pub(super) fn add_series(&mut self, name: &str, figures: &Figures) {
        self.add(name, format_args!("{name:<14} {figures}"), &figures.values());
    }

    /// That is all.
    pub fn end(&mut self) {
        self.complete = true;
    }
}

/// Programs are told what was found though something has gone wrong since.
impl Drop for Results {
    fn drop(&mut self) {
        if self.json {
            println!("{}", serde_json::json!(self));
        }
    }
}
