//! `coterie sim` and `coterie bench hosts` run the simulator and the lab. Shell scripts stand in for both programs.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::common::manifest;
use crate::common::program;

/// Each command, the program that it runs, that program's crate, and the arguments that precede the user's.
const TOOLS: [(&str, &str, &str, &str); 2] =
    [("sim", "simulate", "testing/simulator", ""), ("bench hosts", "lab", "testing/lab", "[hosts]")];

/// A directory with only `coterie` in it, and another directory that is the whole `PATH`.
struct Installation {
    beside: TempDir,
    on_path: TempDir,
}

impl Installation {
    fn new() -> Self {
        // A hard link needs the file system of the build.
        let beside = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        std::fs::hard_link(program(), beside.path().join("coterie")).unwrap();
        Installation { beside, on_path: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap() }
    }

    fn run<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Output {
        let mut command = Command::new(self.beside.path().join("coterie"));
        command.args(arguments).env("PATH", self.on_path.path()).stdin(Stdio::null()).output().unwrap()
    }
}

/// Installs a script that prints each argument in brackets and exits with `status`.
///
/// A child process writes the file. If this process did, a child of a parallel test could inherit the open file, and
/// the kernel would refuse to execute it.
fn install(directory: &Path, name: &str, status: i32) {
    let script = format!("#!/bin/sh\nfor word; do printf '[%s]' \"$word\"; done\nexit {status}\n");
    let mut write = Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#]).arg(directory.join(name)).arg(script);
    assert!(write.status().unwrap().success());
}

#[test]
fn released_tool_arguments_are_passed_on() {
    let installation = Installation::new();
    for (command, program, _, first) in TOOLS {
        install(installation.beside.path(), program, 0);
        for arguments in manifest::b7a2f8a_arguments(command) {
            let output = installation.run(command.split(' ').chain(arguments.iter().map(String::as_str)));
            assert!(output.status.success(), "{output:?}");
            let expected: String = arguments.iter().map(|word| format!("[{word}]")).collect();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{first}{expected}"));
        }
        let output = installation.run(command.split(' ').chain(["--", "--help", "two words"]));
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{first}[--help][two words]"));
    }
}

#[test]
fn tools_are_found_beside_the_program_then_on_the_path() {
    let installation = Installation::new();
    for (command, program, source, _) in TOOLS {
        let missing = installation.run(command.split(' '));
        let message = String::from_utf8_lossy(&missing.stderr);
        assert_eq!((missing.status.code(), message.lines().count()), (Some(1), 1), "{missing:?}");
        assert!(message.contains(&format!("`cargo install --locked --path {source}`")), "{message}");

        install(installation.on_path.path(), program, 7);
        assert_eq!(installation.run(command.split(' ')).status.code(), Some(7));
        install(installation.beside.path(), program, 8);
        assert_eq!(installation.run(command.split(' ')).status.code(), Some(8));
    }
}

#[test]
fn tool_that_cannot_start_is_named() {
    let installation = Installation::new();
    std::fs::write(installation.beside.path().join("simulate"), "").unwrap();
    let output = installation.run(["sim"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(message.contains("cannot run") && message.contains("simulate: Permission denied"), "{message}");
}
