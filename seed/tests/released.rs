//! The standalone `seed` program accepts the released arguments of `coterie seed`.

use coterie_test_support::manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_seed"), "coterie seed");
}
