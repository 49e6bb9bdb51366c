//! The `simulate` program accepts its released arguments.

use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_simulate"), "simulate");
}

#[test]
fn arguments_of_coterie_sim_are_accepted() {
    for arguments in manifest::b7a2f8a_arguments("sim") {
        manifest::assert_accepts(env!("CARGO_BIN_EXE_simulate"), &arguments);
    }
}
