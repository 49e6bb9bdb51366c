//! Finds the command's program, and prepares the process that becomes the command.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use rustix::fs::{Access, access};
use rustix::process::{Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit, setsid};

use super::helper::{LAUNCHER, helper};

/// A command to run, and the limits that it inherits.
#[derive(Clone, Debug)]
pub struct Launcher {
    words: Vec<OsString>,
    /// The soft limit on open files with which the wrapper started.
    open_files: Option<u64>,
}

impl Launcher {
    /// Checks the program, which is the first of `words`. Call it before the process raises its limit on open files,
    /// because programs that use `select` break under a high one.
    pub fn new(words: Vec<OsString>) -> Result<Self, String> {
        check_program(words.first().ok_or("missing command")?)?;
        Ok(Launcher { words, open_files: getrlimit(Resource::Nofile).current })
    }

    /// Returns the process to pass to [`Group::spawn`](super::Group::spawn).
    pub fn command(&self) -> io::Result<Command> {
        let open_files = self.open_files.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
        let mut launcher = helper(LAUNCHER)?;
        launcher.arg(std::process::id().to_string()).arg(open_files).args(&self.words);
        Ok(launcher)
    }
}

/// Checks that `program` names an executable file, directly or through `PATH`.
pub fn check_program(program: &OsStr) -> Result<(), String> {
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
pub(super) fn launch(
    parent: &OsStr,
    open_files: &OsStr,
    program: &OsStr,
    arguments: &[OsString],
) -> ExitCode {
    let open_files = open_files.to_str().and_then(|limit| limit.parse().ok());
    let error = match prepare(parent, open_files) {
        Ok(()) => Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    eprintln!("coterie: cannot run {program:?}: {error}");
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// Starts a session, and pauses until the wrapper has sent the process group's ID to the supervisor.
///
/// A mere process group would be a background job, which the kernel stops when it reads from the terminal.
fn prepare(parent: &OsStr, open_files: Option<u64>) -> io::Result<()> {
    // The parent-death signal covers the time until the supervisor knows the group.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if *parent != *std::os::unix::process::parent_id().to_string() {
        return Err(io::Error::other("the parent process has exited"));
    }
    setsid()?;
    if open_files.is_some() {
        setrlimit(Resource::Nofile, Rlimit { current: open_files, ..getrlimit(Resource::Nofile) })?;
    }
    Ok(kill_process(getpid(), Signal::STOP)?)
}
