//! The `lab` program accepts its released arguments.

#[path = "../../../released/manifest.rs"]
mod manifest;

#[test]
fn released_arguments_are_accepted() {
    manifest::assert_accepts_released_arguments(env!("CARGO_BIN_EXE_lab"), "lab");
}
