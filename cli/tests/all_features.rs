//! Runs the cases of `everything` with the members that need only Rust.

use crate::everything::{Fixture, run_cases};

#[test]
fn every_command_and_route_works_with_all_features() {
    run_cases(Fixture::start());
}
