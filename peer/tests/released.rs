//! The standalone `peer` program accepts the released arguments of `coterie peer`.

use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_peer"), "coterie peer");
}
