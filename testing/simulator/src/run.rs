//! Runs one plan to completion.

use std::panic::{AssertUnwindSafe, catch_unwind};

use coterie_common::Instant;

use crate::check::checker::Checker;
use crate::check::report::{RunReport, Violation};
use crate::invariants;
use crate::plan::Plan;
use crate::sim::Simulation;
use crate::sink::Sink;

/// Runs a plan and checks all invariants, or just the one that `only` names.
pub fn run(plan: &Plan, only: Option<&str>) -> Result<RunReport, Violation> {
    run_traced(plan, only, Sink::discard())
}

/// Runs a plan like `run`, and writes its trace to `sink`.
pub fn run_traced(plan: &Plan, only: Option<&str>, sink: Sink) -> Result<RunReport, Violation> {
    let simulate = || Simulation::new(plan.clone(), Checker::new(invariants::only(only)), sink).run();
    catch_panic(simulate)
}

/// Calls `run` and converts a panic into a violation.
pub fn catch_panic(run: impl FnOnce() -> Result<RunReport, Violation>) -> Result<RunReport, Violation> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let message = text.unwrap_or_else(|| "a panic without a message".to_owned());
        Err(Violation { invariant: "panic", at: Instant::START, message })
    })
}
