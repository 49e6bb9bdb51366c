//! Runs the simulator and the lab for `coterie sim` and `coterie bench hosts`.
//!
//! They are separate programs, so that the shipped program contains no fault injection.

use std::env;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use coterie_common::net::Failure;

/// The arguments of a command that runs another program.
#[derive(Args, Clone, Debug)]
pub struct ToolArgs {
    /// Arguments for that program, which receives them unchanged
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// A test program that is installed separately.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    program: &'static str,
    subcommand: Option<&'static str>,
    /// The directory of the program's crate in the repository.
    source: &'static str,
}

impl Tool {
    /// The simulator.
    pub const SIMULATE: Tool = Tool { program: "simulate", subcommand: None, source: "testing/simulator" };

    /// The lab's benchmark of host failures.
    pub const LAB_HOSTS: Tool = Tool { program: "lab", subcommand: Some("hosts"), source: "testing/lab" };

    /// Runs the program, and ends this process with its exit status. Returns only if the program cannot be started.
    pub fn run(self, args: &ToolArgs) -> Result<(), Failure> {
        let Tool { program, subcommand, source } = self;
        let path = find(program).ok_or_else(|| {
            Failure::running(format!(
                "the program `{program}` is neither beside this program nor on the PATH; install it with \
                 `cargo install --locked --path {source}` in a checkout of Coterie"
            ))
        })?;
        let error = replace_process(Command::new(&path).args(subcommand).args(&args.arguments));
        Err(Failure::running(format!("cannot run {}: {error}", path.display())))
    }
}

/// Looks for `program` beside the running program, which is where the same build puts it, and then on the `PATH`.
fn find(program: &str) -> Option<PathBuf> {
    let file = format!("{program}{}", env::consts::EXE_SUFFIX);
    let beside = env::current_exe().ok().and_then(|own| own.parent().map(Path::to_owned));
    let path = env::var_os("PATH").unwrap_or_default();
    // An empty entry would select the current directory, also when the `PATH` is not set.
    let on_path = env::split_paths(&path).filter(|directory| !directory.as_os_str().is_empty());
    beside.into_iter().chain(on_path).map(|directory| directory.join(&file)).find(|path| path.is_file())
}

/// Replaces this process with `command`, which therefore receives its signals. Returns only after a failure.
#[cfg(unix)]
fn replace_process(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

/// Runs `command` and exits with its status. Returns only after a failure.
#[cfg(not(unix))]
fn replace_process(command: &mut Command) -> io::Error {
    match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
