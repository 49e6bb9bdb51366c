//! Checks that the commands in the documents are valid and are run by a test or by CI.

use clap::Parser;
use clap::error::ErrorKind;
use coterie_cli::command::Cli;

use super::documents::{code_spans, documents, tests};
use super::sources::{read, root};

/// Pairs of a command prefix and what runs that command: a test name, or text in `.ci/run` or `.ci/full`. The first
/// match counts. `$` matches the end of the command.
const RUNNERS: &[(&str, &str)] = &[
    (".ci/run", "#!/usr/bin/env bash"),
    (".ci/full", "#!/usr/bin/env bash"),
    ("cargo build", "cargo test --workspace"),
    ("cargo coterie$", "cli/tests/page/newcomer.py"),
    ("cargo check", "cargo check --locked"),
    ("cargo install --git", "cargo install --git \"file://$PWD\" coterie-cli"),
    ("cargo install --locked cargo-deb --version 3.8.0", "cargo install --locked cargo-deb --version 3.8.0"),
    ("cargo install --locked --path cli", "cargo install --locked --path cli"),
    ("cargo install --locked --path testing/", "cargo install --locked --path testing/"),
    ("cargo package", "cargo package --quiet"),
    ("cargo run -p coterie --example chat", "chat_example_delivers_messages_and_changes"),
    ("cargo run -p coterie --example fenced_store", "fenced_store_rejects_former_leader"),
    ("cargo run --profile optimized -p coterie-lab -- hosts", "target/optimized/lab hosts"),
    (
        "cargo run --profile optimized -p coterie-lab -- matrix",
        "cluster_recovers_from_leader_and_peer_faults",
    ),
    ("cargo run --profile optimized -p coterie-lab -- soak", "wan_delay_and_loss_remove_no_member"),
    ("cargo run --release -p coterie-lab -- broadcast", "target/optimized/lab broadcast"),
    ("cargo run$", "readme_block rust,no_run"),
    ("cargo sim --lying-disks", "lying_disks_violate_invariants"),
    ("cargo sim --scenario", "cargo sim --scenario"),
    ("cargo sim --runs 1 --from 1 --large", "run_with_300_peers_passes"),
    ("cargo sim", "simulate \"${COTERIE_SIM_RUNS:-500}\""),
    (
        "cargo test --profile optimized -p coterie-lab --features hosts --test hosts",
        "optimized_test --test hosts",
    ),
    (
        "cargo test --profile optimized -p coterie-lab --features hosts --test nemesis",
        "optimized_test --test nemesis",
    ),
    ("cargo test", "cargo test --workspace"),
    ("coterie backup", "peers_rejoin_a_restored_cluster"),
    ("coterie bench consul", "consul_times_every_change_and_wakes_no_other_query"),
    ("coterie bench crowd", "starved_crowd_removes_only_the_killed_peer"),
    ("coterie bench detect", "detect_reports_multiples_of_the_floor"),
    ("coterie bench election", "election_times_every_takeover"),
    ("coterie bench failover", "failover_times_every_round"),
    ("coterie bench hosts", "released_tool_arguments_are_passed_on"),
    ("coterie bench idle", "idle_reports_memory_and_traffic"),
    ("coterie bench memory", "memory_times_each_size_and_page_kind"),
    ("coterie bench form", "form_reports_each_phase"),
    ("coterie bench instructions", "$STATIC_PROGRAM\" bench instructions --baseline"),
    ("coterie bench register", "registrations_are_counted"),
    ("coterie bench return", "members_are_served_again_after_all_seeds_restart"),
    ("coterie bench sessions", "sessions_reports_the_load_of_each_seed"),
    ("coterie bench shard-group", "shard_group_times_every_move"),
    ("coterie bench shards", "shards_times_incremental_and_full_assignment"),
    ("coterie peer 10.0.0.7 6001 --template", "hooks_follow_membership_changes"),
    ("coterie peer 10.0.0.7 6001 --http", "every_node_serves_members_and_readiness"),
    ("coterie peer", "peers_wait_for_seeds_that_start_after_them"),
    ("coterie seed 10.0.0.1 5011 --first-epoch", "new_cluster_starts_above_the_first_epoch"),
    ("coterie seed-add", "added_seed_becomes_voter"),
    ("coterie seed-remove", "removed_seed_stops_and_cannot_disrupt"),
    ("coterie seed-replace", "emptied_seed_is_replaced_at_same_address"),
    ("coterie seed", "restarted_seed_catches_up"),
    ("coterie upgrade", "upgrade_needs_every_seed_and_is_permanent"),
    ("coterie up --election", "up_shows_the_takeover_of_an_election"),
    ("coterie elections", "commands_work_while_elections_are_held"),
    ("coterie up", "\"$STATIC_PROGRAM\" up --fresh --dir target/demo --for 20s --kill-after 8s"),
    ("coterie completions", "completions_and_man_pages_are_generated"),
    ("coterie doctor", "doctor_detects_mismatched_seed_list"),
    ("coterie drain", "commands_return_after_the_commit"),
    ("coterie tag", "commands_return_after_the_commit"),
    ("coterie services", "http_and_tcp_checks_follow_their_backends_without_a_death"),
    ("coterie lead", "lead_runs_the_command_and_exits_with_its_status"),
    ("coterie man", "completions_and_man_pages_are_generated"),
    ("coterie reach", "reach_lists_unreachable_nodes"),
    ("coterie sim", "target/installed/bin/coterie sim"),
    ("coterie tokens", "operator_sees_tokens_from_first_use_to_the_loss_of_their_signer"),
    ("coterie token ", "two_teams_follow_the_manual"),
    ("coterie top", "top_summarises_seeds_and_members"),
    // explain, members, send, status, watch
    ("coterie", "operator_commands_work_on_running_cluster"),
    (
        "curl http://10.0.0.1:8081/metrics",
        "monitor_port_of_secure_cluster_serves_three_paths_without_addresses",
    ),
    // The browser tests run the manual's nginx and HAProxy configurations.
    ("curl https://ops.example/", "python -m unittest discover -s cli/tests/page"),
    ("curl -N -H", "python -m unittest discover -s cli/tests/page"),
    ("curl -N localhost:8102/v1/messages", "every_payload_arrives_without_a_seed"),
    ("curl -s", "part_languages"),
    ("curl 'localhost:8500", "parameters_select_and_order_instances"),
    ("curl -i 'localhost:8500", "query_returns_at_a_change_at_its_timeout_or_with_another_index"),
    ("curl -X", "http_writes_return_after_the_commit"),
    ("curl -H", "https_follows_renewed_files_and_keeps_the_last_valid_ones"),
    ("curl localhost:8080", "compose_file_starts_and_scales"),
    ("curl localhost:8000", "haproxy_follows_the_instances_over_udp"),
    ("docker compose -f docker-compose.yml -f docker/discovery.yml", "deploy/tests/compose-discovery"),
    ("docker network", "compose_file_starts_and_scales"),
    ("docker", "compose_file_starts_and_scales"),
];

/// Commands that take an hour or more, and that CI therefore does not run.
const MANUAL_COMMANDS: [&str; 2] = ["cargo install cargo-mutants", "cargo mutants"];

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
        ".ci/run" | ".ci/full" => Some(words),
        "cargo" | "coterie" | "curl" | "docker" if !rest.is_empty() && !rest.starts_with('=') => Some(words),
        "seed" | "peer" if !rest.is_empty() => Some(format!("coterie {words}")),
        _ => None,
    }
}

#[test]
fn documented_ci_parts_exist() {
    let script = read(&root().join(".ci/full"));
    for (document, command) in commands() {
        let parts = command.strip_prefix(".ci/full ").into_iter().flat_map(|parts| parts.split(' '));
        for part in parts.filter(|part| !part.starts_with("--")) {
            assert!(script.contains(&format!("\npart_{part}() {{")), "{document}: {command}");
        }
    }
}

#[test]
fn documented_commands_are_run() {
    let tests = tests();
    let ci = read(&root().join(".ci/run")) + &read(&root().join(".ci/full"));
    let mut used = vec![false; RUNNERS.len()];
    let mut missing = Vec::new();
    let commands = commands().into_iter();
    for (document, command) in
        commands.filter(|(_, command)| !MANUAL_COMMANDS.iter().any(|manual| command.starts_with(manual)))
    {
        match RUNNERS.iter().position(|(prefix, _)| format!("{command}$").starts_with(prefix)) {
            Some(index) => used[index] = true,
            None => missing.push(format!("{document}: {command}")),
        }
    }
    assert!(missing.is_empty(), "no test or CI step runs:\n{}", missing.join("\n"));
    for (&(prefix, runner), is_used) in RUNNERS.iter().zip(used) {
        assert!(is_used, "no document has a command that begins with {prefix:?}");
        assert!(tests.contains(runner) || ci.contains(runner), "{prefix:?} is not run by {runner:?}");
    }
}

/// Runs each documented command with `--help`. clap rejects an unknown option before it handles `--help`.
#[test]
fn documented_options_exist() {
    let mut tried = 0;
    for (document, command) in commands() {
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
