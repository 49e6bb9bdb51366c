//! Runs the launcher or the supervisor, if this process was started as one.

use std::ffi::OsString;
use std::process::ExitCode;

use super::helper::{LAUNCHER, SUPERVISOR};
use super::{launcher, supervisor};

/// If this process was started as a helper, runs the helper and returns its exit code.
pub fn run_helper() -> Option<ExitCode> {
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    match &words[..] {
        [flag, name] if flag == SUPERVISOR => Some(supervisor::supervise(name)),
        [flag, parent, open_files, program, arguments @ ..] if flag == LAUNCHER => {
            Some(launcher::launch(parent, open_files, program, arguments))
        }
        _ => None,
    }
}
