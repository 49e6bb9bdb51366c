//! The `lab` program accepts its released arguments.

use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_lab"), "lab");
}

#[test]
fn arguments_of_coterie_bench_hosts_are_accepted() {
    for mut arguments in manifest::b7a2f8a_arguments("bench hosts") {
        arguments.insert(0, "hosts".to_owned());
        manifest::assert_accepts(env!("CARGO_BIN_EXE_lab"), &arguments);
    }
}
