//! The program `coterie`.

use std::process::ExitCode;

use coterie_cli::command::Cli;
use coterie_common::net::Failure;
use coterie_common::net::options::parse;
use coterie_common::net::process::exit;
use coterie_local_cluster::process::die_with_parent;

fn main() -> ExitCode {
    // The processes that `up` starts die with this thread, which lives as long as this process.
    if let Err(problem) = die_with_parent() {
        return exit("coterie", Err(Failure::running(problem)));
    }
    match parse::<Cli>() {
        Ok(cli) => cli.command.execute(),
        Err(failure) => exit("coterie", Err(failure)),
    }
}
