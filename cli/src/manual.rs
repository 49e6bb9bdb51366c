//! `coterie completions` and `coterie man`, both made from the commands themselves.

use std::io::{self, Write};

use clap::CommandFactory;
use clap_complete::Shell;
use coterie_common::net::Failure;

use crate::command::Cli;

/// What that shell has to know to complete what is typed.
pub(crate) fn completions(shell: Shell) -> Result<(), Failure> {
    let mut said = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "coterie", &mut said);
    write(&said)
}

/// The manual's page of the program, or of one of its commands.
pub(crate) fn man(command: Option<&str>) -> Result<(), Failure> {
    let mut program = Cli::command();
    program.build();
    let page = match command {
        None => program,
        Some(name) => {
            let unknown = || Failure::usage(format!("unknown command {name:?}; see --help"));
            program.find_subcommand(name).ok_or_else(unknown)?.clone()
        }
    };
    let mut said = Vec::new();
    clap_mangen::Man::new(page).render(&mut said)?;
    write(&said)
}

/// A reader that has gone is no failure.
fn write(text: &[u8]) -> Result<(), Failure> {
    match io::stdout().write_all(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}
