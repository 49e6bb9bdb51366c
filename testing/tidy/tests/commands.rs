//! Checks that the commands in the documents are valid.

use clap::Parser;
use clap::error::ErrorKind;
use coterie_bench::BenchArgs;
use coterie_cli::command::Cli;

use super::documents::{code_spans, documents};
use super::sources::{read, root};

/// Returns every command in a document, with the document's name.
fn commands() -> Vec<(String, String)> {
    let mut commands = Vec::new();
    for (document, text) in documents() {
        // A `text` block holds program output.
        let blocks = text.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("text"));
        let lines = blocks.map(|block| block.replace("\\\n", "")).collect::<String>();
        let in_blocks = lines.lines().filter_map(|line| line.split("  #").next()).map(str::to_owned);
        let all = code_spans(&text).into_iter().chain(in_blocks);
        commands.extend(all.filter_map(|words| Some((document.clone(), command(&words)?))));
    }
    commands
}

/// Normalises `words` to a command line for an installed `coterie`. Returns `None` if they are not a command.
fn command(words: &str) -> Option<String> {
    let words: Vec<&str> = words.split_whitespace().skip_while(|word| word.contains('=')).collect();
    let words = words.join(" ");
    let words = words.strip_prefix("cargo coterie ").map_or(words.clone(), |rest| format!("coterie {rest}"));
    let (program, rest) = words.split_once(' ').unwrap_or((&words, ""));
    match program {
        ".ci/full" | ".ci/search" => Some(words),
        "coterie" if !rest.is_empty() && !rest.starts_with('=') => Some(words),
        "cargo" if rest.starts_with("benchmark ") => Some(words),
        "seed" | "peer" if !rest.is_empty() => Some(format!("coterie {words}")),
        _ => None,
    }
}

#[test]
fn documented_ci_parts_exist() {
    for (document, command) in commands() {
        let Some((name, parts)) = command.split_once(' ').filter(|_| command.starts_with(".ci/")) else {
            continue;
        };
        let script = read(&root().join(name));
        for part in parts.split(' ').filter(|part| !part.starts_with("--")) {
            assert!(script.contains(&format!("\npart_{part}() {{")), "{document}: {command}");
        }
    }
}

#[test]
fn documented_benchmarks_exist() {
    let mut tried = 0;
    for (document, command) in commands() {
        let Some(arguments) = command.strip_prefix("cargo ").filter(|it| !it.ends_with(" NAME")) else {
            continue;
        };
        // A script's arguments are accepted unread, including `--help`.
        if let Err(error) = BenchArgs::try_parse_from(arguments.split(' ').chain(["--help"])) {
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{document}: {command}: {error}");
        }
        tried += 1;
    }
    assert!(tried > 10, "{tried}");
}

/// The runner lists the parts in `PARTS`, so it would silently omit any other.
#[test]
fn every_ci_part_is_listed() {
    for name in [".ci/full", ".ci/search"] {
        let script = read(&root().join(name));
        let parts: Vec<&str> =
            script.lines().filter_map(|line| line.strip_prefix("part_")?.split('(').next()).collect();
        assert!(!parts.is_empty(), "{name}");
        for part in parts {
            assert!(script.contains(&format!("\n{part}  ")), "{name} does not list {part}");
        }
    }
}

/// Runs each documented command with `--help`. clap rejects an unknown option before it handles `--help`.
#[test]
fn documented_options_exist() {
    let mut tried = 0;
    for (document, command) in commands() {
        // The changelog also names removed commands.
        let is_removed = ["coterie bench", "coterie sim"].iter().any(|name| command.starts_with(name));
        if is_removed && document == "CHANGELOG.md" {
            continue;
        }
        let Some(arguments) = command.strip_prefix("coterie ") else { continue };
        // Single quotes enclose one argument, brackets enclose optional ones, and words in capitals are placeholders.
        let arguments = arguments.split('\'').enumerate().flat_map(|(index, part)| {
            let separators: &[char] = if index % 2 == 0 { &[' ', '[', ']'] } else { &[] };
            part.split(separators).filter(|word| !word.is_empty())
        });
        let arguments =
            arguments.take_while(|word| !["then", "it", "--", "|"].contains(word)).map(|word| match word {
                "N" | "N/10" => "10",
                "KEY" => "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
                "NAME" => "web",
                "IP:PORT" => "10.0.0.1:5011",
                word => word,
            });
        let error =
            Cli::try_parse_from(["coterie"].into_iter().chain(arguments).chain(["--help"])).unwrap_err();
        let is_accepted = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
        assert!(is_accepted, "{document}: {command}: {error}");
        tried += 1;
    }
    assert!(tried > 30, "{tried}");
}
