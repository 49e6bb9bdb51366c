//! Fuzzes the value of every option of every command. An input is the option's name, a zero byte, and the value.
//!
//! The parsers come from the program's grammar, so a new option needs no change here. No command runs.
//! The value is also parsed as a whole command line.

use std::cell::RefCell;

use clap::{Arg, Command, CommandFactory};
use coterie_cli::command::Cli;
use coterie_common::net::options::parse_host_port;

use crate::stream::text_and_rest;

thread_local! {
    /// The name of each option, and a command that takes only its value.
    static PARSERS: RefCell<Vec<(String, Command)>> = RefCell::new(parsers_of(&Cli::command()));
}

fn parsers_of(command: &Command) -> Vec<(String, Command)> {
    let own = command.get_arguments().filter(|option| option.get_action().takes_values()).map(|option| {
        let value = Arg::new("value").value_parser(option.get_value_parser().clone());
        (option.get_long().unwrap_or(option.get_id().as_str()).to_owned(), Command::new("coterie").arg(value))
    });
    own.chain(command.get_subcommands().flat_map(parsers_of)).collect()
}

pub(crate) fn target(input: &[u8]) {
    let (name, value) = text_and_rest(input);
    let value = String::from_utf8_lossy(value);
    crate::command_lines::check(&value);
    let _ = parse_host_port(&value.split(' ').map(str::to_owned).collect::<Vec<_>>());
    PARSERS.with_borrow_mut(|parsers| {
        // Any name also selects one option by its bytes, which reaches those that the corpus lacks.
        let selected = name.bytes().map(usize::from).sum::<usize>() % parsers.len();
        for (index, (option, parser)) in parsers.iter_mut().enumerate() {
            if *option == name || index == selected {
                let _ = parser.try_get_matches_from_mut(["coterie", "--", &value]);
            }
        }
    });
}
