//! `coterie completions` and `coterie man`. Both are generated from the clap definitions.

use std::io::{self, Write};

use clap::Command;
use clap_complete::Shell;
use coterie_common::net::Failure;

/// Prints the completion script for `shell`.
pub(crate) fn completions(mut program: Command, shell: Shell) -> Result<(), Failure> {
    let mut output = Vec::new();
    clap_complete::generate(shell, &mut program, "coterie", &mut output);
    write(&output)
}

/// Prints the man page of `command`, or of the whole program. A nested command has its page's name, as in `backup-save`.
pub(crate) fn man(mut program: Command, command: Option<&str>) -> Result<(), Failure> {
    program.build();
    let page = match command {
        None => program,
        Some(name) => {
            let unknown = || Failure::usage(format!("unknown command {name:?}; see --help"));
            find_page(&program, name).ok_or_else(unknown)?.clone()
        }
    };
    let mut output = Vec::new();
    clap_mangen::Man::new(page).render(&mut output)?;
    write(&output)
}

/// Finds the subcommand whose names, joined with hyphens, are `name`.
fn find_page<'a>(parent: &'a Command, name: &str) -> Option<&'a Command> {
    parent.find_subcommand(name).or_else(|| {
        let nested =
            |child: &'a Command| find_page(child, name.strip_prefix(child.get_name())?.strip_prefix('-')?);
        parent.get_subcommands().find_map(nested)
    })
}

/// Writes `text` to stdout. A closed pipe is not an error.
fn write(text: &[u8]) -> Result<(), Failure> {
    match io::stdout().write_all(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}
