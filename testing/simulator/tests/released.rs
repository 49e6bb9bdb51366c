//! The `simulate` program accepts its released arguments.

use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_simulate"), "simulate");
}
