//! The entry point of the `coterie` program.

use std::process::ExitCode;

use coterie_cli::command::{Cli, Command};
use coterie_cli::run_helper;
use coterie_common::net::options::parse_with_advice;
use coterie_common::net::process::exit;
use coterie_common::net::{Failure, notify};
use coterie_local_cluster::process::die_with_parent;

fn main() -> ExitCode {
    if let Some(code) = run_helper() {
        return code;
    }
    // The kernel kills a child of `up` when the thread that spawned it exits. That is this thread, so the child runs as
    // long as `up` does.
    if let Err(problem) = die_with_parent() {
        return exit("coterie", Err(Failure::running(problem)));
    }
    match parse_with_advice::<Cli>(separator_advice()) {
        Ok(cli) => {
            let is_node = matches!(cli.command, Command::Seed(_) | Command::Peer(_) | Command::Lead(_));
            let _notifications = is_node.then(notify::enable);
            cli.command.execute()
        }
        Err(failure) => exit("coterie", Err(failure)),
    }
}

/// Returns the advice for a `coterie lead` whose command has no `--` before it.
fn separator_advice() -> Option<&'static str> {
    let is_lead = std::env::args_os().nth(1).is_some_and(|word| word == "lead");
    let has_separator = std::env::args_os().any(|word| word == "--");
    (is_lead && !has_separator).then_some("put `--` before the command")
}
