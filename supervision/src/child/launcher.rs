//! Finds the command's program, and starts the command in the supervisor.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit, getpid, getppid, getrlimit, setrlimit, setsid};

/// A command to run, and the limits that it inherits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launcher {
    /// The program and its arguments.
    words: Vec<OsString>,
    /// The soft limit on open files with which the wrapper started, or `None` to keep the current one.
    open_files: Option<u64>,
}

impl Launcher {
    /// Checks the program, which is the first of `words`. Call it before the process raises its limit on open files,
    /// because programs that use `select` break under a high one.
    pub fn new(words: Vec<OsString>) -> Result<Self, String> {
        check_program(words.first().ok_or("missing command")?)?;
        Ok(Launcher { words, open_files: getrlimit(Resource::Nofile).current })
    }

    /// Returns the launcher of a shell command.
    pub(super) fn shell(command: &str) -> Self {
        Launcher { words: ["sh", "-c", command].map(OsString::from).into(), open_files: None }
    }

    /// Returns the line for the supervisor. As its arguments, the words would expose it to `pkill -f PROGRAM`.
    pub(super) fn to_line(&self) -> String {
        let words =
            self.words.iter().map(|word| format!(" {}", BASE64_STANDARD.encode(word.as_encoded_bytes())));
        let limit = self.open_files.map_or_else(|| "keep".to_owned(), |limit| limit.to_string());
        limit + &String::from_iter(words)
    }

    pub(super) fn parse(line: &str) -> Option<Self> {
        let (limit, words) = line.split_once(' ')?;
        let words = words.split(' ').map(|word| BASE64_STANDARD.decode(word).ok().map(OsString::from_vec));
        Some(Launcher { words: words.collect::<Option<_>>()?, open_files: limit.parse().ok() })
    }

    /// Starts the command as the leader of a new session. On failure, prints the cause and returns the status that a
    /// shell would.
    ///
    /// A mere process group would be a background job, which the kernel stops when it reads from the terminal.
    pub(super) fn spawn(&self, stdin: Option<OwnedFd>, variables: Vec<(String, String)>) -> Result<Pid, u8> {
        let (program, supervisor) = (&self.words[0], getpid());
        let limit = self.open_files.map(|it| Rlimit { current: Some(it), ..getrlimit(Resource::Nofile) });
        let prepare = move || {
            // This still ends the command itself if the wrapper and the supervisor are killed together.
            #[cfg(target_os = "linux")]
            rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
            if getppid() != Some(supervisor) {
                return Err(Errno::SRCH.into());
            }
            setsid()?;
            Ok(limit.map_or(Ok(()), |limit| setrlimit(Resource::Nofile, limit))?)
        };
        let mut command = Command::new(program);
        command.args(&self.words[1..]).envs(variables).stdin(stdin.map_or_else(Stdio::null, Stdio::from));
        // SAFETY: `prepare` makes only system calls. It takes no lock and allocates no memory.
        #[allow(unsafe_code, reason = "the standard library has no safe way to prepare a child")]
        unsafe {
            command.pre_exec(prepare);
        }
        command.spawn().map(|child| Pid::from_child(&child)).map_err(|error| {
            eprintln!("coterie: cannot run {program:?}: {error}");
            if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_words_survive_the_line() {
        let words = [&b"job"[..], b"", b"a b\n", b"\xff", b""].map(|word| OsString::from_vec(word.into()));
        for open_files in [None, Some(1_024)] {
            let launcher = Launcher { words: words.to_vec(), open_files };
            assert_eq!(Launcher::parse(&launcher.to_line()), Some(launcher));
        }
    }
}
