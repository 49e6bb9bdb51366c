//! Runs the supervisor, if this process was started as one.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use super::helper::{CAN_SUPERVISE, SUPERVISOR};
use super::supervisor::supervise;

/// If this process was started as a supervisor, runs that and returns its exit code.
pub fn run_helper() -> Option<ExitCode> {
    CAN_SUPERVISE.store(true, Ordering::Relaxed);
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    match &words[..] {
        [flag, name] if flag == SUPERVISOR => Some(supervise(name)),
        _ => None,
    }
}
