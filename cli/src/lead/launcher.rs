//! Finds the command's program, and prepares the process that becomes the command.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use coterie_local_cluster::process::DIES_WITH;
use rustix::fs::{Access, access};
use rustix::process::{Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit, setsid};

use super::LaunchArgs;

/// Checks that `program` names an executable file, directly or through `PATH`.
pub(super) fn check_program(program: &OsStr) -> Result<(), String> {
    let candidates: Vec<PathBuf> = if program.as_encoded_bytes().contains(&b'/') {
        vec![program.into()]
    } else if let Some(path) = std::env::var_os("PATH") {
        std::env::split_paths(&path).map(|directory| directory.join(program)).collect()
    } else {
        // Only the C library knows its default search path.
        return Ok(());
    };
    let is_executable = |file: &Path| file.is_file() && access(file, Access::EXEC_OK).is_ok();
    if candidates.iter().any(|file| is_executable(file)) {
        Ok(())
    } else if candidates.iter().any(|file| file.exists()) {
        Err(format!("cannot run {program:?}: not an executable file"))
    } else {
        Err(format!("cannot run {program:?}: command not found"))
    }
}

/// Replaces this process with the command. On failure, returns the status that a shell would.
pub(crate) fn launch(args: LaunchArgs) -> ExitCode {
    let error = match prepare(args.open_files) {
        Ok(()) => Command::new(&args.program).args(args.arguments).env_remove(DIES_WITH).exec(),
        Err(error) => error,
    };
    eprintln!("coterie: cannot run {:?}: {error}", args.program);
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// Starts a session, and pauses until the wrapper has sent the process group's ID to the supervisor.
///
/// A mere process group would be a background job, which the kernel stops when it reads from the terminal.
fn prepare(open_files: Option<u64>) -> io::Result<()> {
    setsid()?;
    if open_files.is_some() {
        setrlimit(Resource::Nofile, Rlimit { current: open_files, ..getrlimit(Resource::Nofile) })?;
    }
    Ok(kill_process(getpid(), Signal::STOP)?)
}
