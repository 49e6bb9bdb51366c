//! Runs the benchmarks in `testing/bench/python`.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use coterie_common::net::Failure;
use coterie_local_cluster::process::DIES_WITH;

use crate::measured;

/// The arguments of a script. The script parses them, and prints its own help.
#[derive(Args, Clone, Debug)]
#[command(disable_help_flag = true)]
pub(super) struct ScriptArgs {
    /// Arguments of the script; --help lists them
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl ScriptArgs {
    pub(super) fn asks_for_help(&self) -> bool {
        self.arguments.iter().any(|argument| argument == "--help" || argument == "-h")
    }

    /// Replaces this process with `script`, which measures `program`. Returns only if Python cannot be started.
    pub(super) fn run(&self, script: &str, program: Option<PathBuf>) -> Result<(), Failure> {
        let own = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut command = Command::new("python3");
        command.arg(own.join("python").join(script)).args(&self.arguments);
        command.env("PYTHONPATH", own.join("../support/python")).env_remove(DIES_WITH);
        command.envs(program.map(|program| (measured::VARIABLE, program)));
        Err(Failure::running(format!("cannot run python3: {}", replace_process(&mut command))))
    }
}

/// The script takes this process's place, so that it receives the signals and stops its nodes.
#[cfg(target_os = "linux")]
fn replace_process(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

#[cfg(not(target_os = "linux"))]
fn replace_process(_: &mut Command) -> io::Error {
    io::Error::other("this benchmark needs Linux")
}
