//! Released subcommands, flags and environment variables.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use clap::Parser;
use coterie_cli::command::Cli;
use coterie_common::net::arguments::parse_from;

use crate::common::manifest;
use crate::common::{command, run};

/// A full parse also catches a flag that has become required or conflicts with another.
#[test]
fn released_command_lines_parse() {
    let rejection = |line: &String| {
        let error = Cli::try_parse_from(line.split(' ')).err()?;
        Some(format!("{line}: {error}"))
    };
    let rejected: Vec<String> =
        manifest::entries("commands.txt", "coterie ").iter().filter_map(rejection).collect();
    assert!(rejected.is_empty(), "{}", rejected.join("\n"));
    for flag in ["--version", "-V", "--help", "-h", "help"] {
        assert!(run(&[flag]).status.success(), "coterie {flag}");
    }
}

/// Whether `variable` gives the same options as `flag`, and changes them. This covers the flags that have no bad value:
/// paths and switches.
fn parses_alike(subcommand: &str, variable: &str, flag: &str) -> bool {
    let other_arguments: &[&str] = match (subcommand, flag) {
        (_, "--http-token" | "--http-read-token") => &["--http", "0"],
        (_, "--on-death-file") => &["--on-death", "true"],
        (_, "--http-cert") => &["--http", "0", "--http-key", "key"],
        (_, "--http-key") => &["--http", "0", "--http-cert", "cert"],
        (_, "--enable-script-checks") => &["--services-dir", "services"],
        ("lead", _) => &["scheduler", "--", "true"],
        ("backup save", _) => &["file"],
        ("backup restore", _) => &["file", "--address", "10.0.0.1:1"],
        ("rtt", _) => &["p1", "p2"],
        (
            "send" | "drain" | "tag" | "revoke" | "seed-add" | "seed-remove" | "seed-replace"
            | "seed-can-stop",
            _,
        ) => &["10.0.0.1:1"],
        _ => &[],
    };
    let parse = |flag: &[&str], value: Option<&str>| {
        let words =
            ["coterie"].into_iter().chain(subcommand.split(' ')).chain([flag, other_arguments].concat());
        let cli = parse_from::<Cli>(words, &|name| value.filter(|_| name == variable).map(Into::into));
        cli.ok().map(|cli| format!("{cli:?}"))
    };
    let unset = parse(&[], None);
    [(&[flag, "some/path"][..], "some/path"), (&[flag], "true")].into_iter().any(|(flag, value)| {
        let by_flag = parse(flag, None);
        by_flag.is_some() && by_flag != unset && by_flag == parse(&[], Some(value))
    })
}

/// A bad value in the variable must fail exactly as it does in the flag, which shows that the variable sets the flag.
#[test]
fn released_variables_set_their_flags() {
    // Without a seed list, every subcommand fails at once and contacts nothing.
    let empty_directory = tempfile::tempdir().unwrap();
    for entry in manifest::entries("variables.txt", "") {
        let [flag, variable, subcommand] = entry.rsplitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("fewer than three words: {entry}")
        };
        let stderr = |configure: &dyn Fn(&mut Command) -> &mut Command| {
            let mut command = command();
            command.args(subcommand.split(' ')).current_dir(empty_directory.path()).stdin(Stdio::null());
            String::from_utf8_lossy(&configure(&mut command).output().unwrap().stderr).into_owned()
        };
        let unset = stderr(&|command| command);
        let bad = OsStr::from_bytes(b"\xff");
        let by_variable = stderr(&|command| command.env(variable, bad));
        let fails_alike =
            by_variable != unset && by_variable == stderr(&|command| command.arg(flag).arg(bad));
        let sets_flag = fails_alike || parses_alike(subcommand, variable, flag);
        assert!(sets_flag, "{variable} no longer sets {flag} of `coterie {subcommand}`");
    }
}
