//! Checks that the commands in the documents are valid and are run by a test or by CI.

use clap::Parser;
use clap::error::ErrorKind;
use coterie_cli::command::Cli;

use super::documents::{documents, quoted, tests};
use super::sources::{read, root};

/// Pairs of a command prefix and what runs that command: a test name, or text in `.ci/run` or `.ci/full`. The first
/// match counts. `$` matches the end of the command.
const RUN: &[(&str, &str)] = &[
    (".ci/run", "#!/usr/bin/env bash"),
    (".ci/full", "#!/usr/bin/env bash"),
    ("cargo build", "cargo test --workspace"),
    ("cargo check", "cargo check --locked"),
    ("cargo install --locked --path cli", "cargo install --locked --path cli"),
    ("cargo update -p base2histogram", "cargo update -p base2histogram"),
    ("cargo package", "cargo package --quiet"),
    ("cargo run -p coterie --example chat", "who_chats_is_heard_and_seen"),
    ("cargo run --release -p coterie-lab -- hosts", "target/optimized/lab hosts"),
    (
        "cargo run --release -p coterie-lab -- matrix",
        "all_others_go_on_whatever_happens_to_a_leader_or_a_peer",
    ),
    ("cargo run --release -p coterie-lab -- soak", "nobody_dies_of_the_way_between_two_continents"),
    ("cargo run$", "readme_block rust,no_run"),
    ("cargo sim --lying-disks", "disks_that_lie_about_what_they_have_synced_are_found"),
    ("cargo sim --scenario", "cargo sim --scenario"),
    ("cargo sim --runs 1 --from 1 --large", "three_hundred_peers_keep_every_promise"),
    ("cargo sim", "cargo sim --runs 2000 --marks"),
    (
        "cargo test --profile optimized -p coterie-lab --features hosts --test hosts",
        "optimized_test --test hosts",
    ),
    (
        "cargo test --profile optimized -p coterie-lab --features hosts --test nemesis",
        "optimized_test --test nemesis",
    ),
    ("cargo test", "cargo test --workspace"),
    ("coterie bench crowd", "starved_crowd_removes_only_the_killed_peer"),
    ("coterie bench detect", "detect_reports_multiples_of_the_floor"),
    ("coterie bench failover", "failover_times_every_round"),
    ("coterie bench idle", "idle_reports_memory_and_traffic"),
    ("coterie bench memory", "memory_times_each_size_and_page_kind"),
    ("coterie bench form", "form_reports_each_phase"),
    ("coterie bench instructions", "\"$STATIC_PROGRAM\" bench instructions --baseline"),
    ("coterie bench register", "registrations_are_counted"),
    ("coterie bench return", "members_are_served_again_after_all_seeds_restart"),
    ("coterie bench sessions", "sessions_reports_the_load_of_each_seed"),
    ("coterie peer 10.0.0.7 6001 --hosts-file", "files_and_a_command_follow_the_members"),
    ("coterie peer 10.0.0.7 6001 --http", "every_node_tells_the_members_and_whether_it_is_ready"),
    ("coterie peer", "peers_wait_for_seeds_that_start_after_them"),
    ("coterie seed-add", "a_seed_is_added_while_the_cluster_runs_and_takes_part_in_what_is_decided"),
    ("coterie seed-remove", "a_removed_seed_stops_and_disturbs_nobody_when_it_comes_back_with_its_old_data"),
    ("coterie seed-replace", "a_seed_that_lost_its_disk_is_replaced_at_its_address"),
    ("coterie seed", "a_seed_that_was_down_catches_up"),
    ("coterie up", "\"$STATIC_PROGRAM\" up --fresh --dir target/demo --for 20s --kill-after 8s"),
    ("coterie completions", "every_command_has_a_page_and_is_completed"),
    ("coterie doctor", "a_list_that_has_other_seeds_is_found"),
    ("coterie man", "every_command_has_a_page_and_is_completed"),
    ("coterie reach", "who_does_not_answer_is_listed"),
    ("coterie top", "the_cluster_is_told_at_a_glance"),
    // explain, members, send, status, watch
    ("coterie", "a_running_cluster_answers_an_operator"),
    ("curl localhost:8080", "the_compose_file_starts_nine_healthy_nodes_and_more_on_request"),
    ("docker network", "the_compose_file_starts_nine_healthy_nodes_and_more_on_request"),
    ("docker", "the_compose_file_starts_nine_healthy_nodes_and_more_on_request"),
];

/// Commands that take an hour or more, and that CI therefore does not run.
const BY_HAND: [&str; 2] = ["cargo install cargo-mutants", "cargo mutants"];

/// Returns every command in a document, with the document's name.
fn commands() -> Vec<(String, String)> {
    let mut commands = Vec::new();
    for (document, text) in documents() {
        // A `text` block holds program output.
        let blocks = text.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("text"));
        let lines = blocks.map(|block| block.replace("\\\n", "")).collect::<String>();
        let in_blocks = lines.lines().filter_map(|line| line.split("  #").next()).map(str::to_owned);
        let all = quoted(&text).into_iter().chain(in_blocks);
        commands.extend(all.filter_map(|words| Some((document.clone(), command(&words)?))));
    }
    commands
}

/// Normalises `words` to a command line for an installed `coterie`. Returns `None` if they are not a command.
fn command(words: &str) -> Option<String> {
    let words: Vec<&str> = words.split_whitespace().skip_while(|word| word.contains('=')).collect();
    let words = words.join(" ");
    let words =
        words.strip_prefix("cargo run --release -- ").map_or(words.clone(), |rest| format!("coterie {rest}"));
    let (program, rest) = words.split_once(' ').unwrap_or((&words, ""));
    match program {
        ".ci/run" | ".ci/full" => Some(words),
        "cargo" | "coterie" | "curl" | "docker" if !rest.is_empty() && !rest.starts_with('=') => Some(words),
        "seed" | "peer" if !rest.is_empty() => Some(format!("coterie {words}")),
        _ => None,
    }
}

#[test]
fn every_named_part_of_the_full_checks_exists() {
    let script = read(&root().join(".ci/full"));
    for (document, command) in commands() {
        let parts = command.strip_prefix(".ci/full ").into_iter().flat_map(|parts| parts.split(' '));
        for part in parts.filter(|part| !part.starts_with("--")) {
            assert!(script.contains(&format!("\npart_{part}() {{")), "{document}: {command}");
        }
    }
}

#[test]
fn every_command_of_a_document_is_run_somewhere() {
    let tests = tests();
    let ci = read(&root().join(".ci/run")) + &read(&root().join(".ci/full"));
    let mut used = vec![false; RUN.len()];
    let mut missing = Vec::new();
    let commands = commands().into_iter();
    for (document, command) in
        commands.filter(|(_, command)| !BY_HAND.iter().any(|hand| command.starts_with(hand)))
    {
        match RUN.iter().position(|(begin, _)| format!("{command}$").starts_with(begin)) {
            Some(place) => used[place] = true,
            None => missing.push(format!("{document}: {command}")),
        }
    }
    assert!(missing.is_empty(), "no test or CI step runs:\n{}", missing.join("\n"));
    for (&(begin, proof), is_used) in RUN.iter().zip(used) {
        assert!(is_used, "no document has a command that begins with {begin:?}");
        assert!(tests.contains(proof) || ci.contains(proof), "{begin:?} is not run by {proof:?}");
    }
}

/// clap rejects an unknown option before it handles `--help`.
#[test]
fn every_option_in_a_document_exists() {
    let mut tried = 0;
    for (document, command) in commands() {
        let Some(arguments) = command.strip_prefix("coterie ") else { continue };
        // Brackets enclose optional arguments, and words in capitals are placeholders.
        let arguments = arguments.split([' ', '[', ']', '\'']).filter(|word| !word.is_empty());
        let arguments = arguments.take_while(|word| !["then", "it"].contains(word)).map(|word| match word {
            "N" | "N/10" => "10",
            "KEY" => "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c",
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
