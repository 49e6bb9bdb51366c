//! Runs every target on its corpus, on past crashes, and on a few thousand generated inputs.
//!
//! The generated inputs are deterministic. `COTERIE_FUZZ_SEED` changes their RNG seed, and `COTERIE_FUZZ_INPUTS` their
//! number.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

use std::path::Path;

use coterie_common::Message;
use coterie_common::base::log_event::hex;
use coterie_common::wire::codec::{decode, from_bytes, to_bytes};
use coterie_common::wire::message::SessionMessage;
use coterie_common::wire::message::{Observations, Verdicts};
use coterie_fuzz::{TARGETS, find, peer_after, registry_after};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Registry};
use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};

/// The default number of generated inputs per target.
const INPUTS: u64 = 4_000;

/// The length limit for a fully random input.
const LONGEST: usize = 600;

/// Returns a target's corpus. Its file has one input per line, in hexadecimal.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{target}.hex"));
    let unhex = |line: &str| {
        (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect()
    };
    std::fs::read_to_string(path).unwrap().lines().map(unhex).collect()
}

/// Returns the inputs on which a target once failed.
fn crashes(target: &str) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("crashes").join(target);
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| std::fs::read(path).unwrap()).collect()
}

fn number(name: &str, default_value: u64) -> u64 {
    std::env::var(name).map_or(default_value, |text| text.parse().expect("a number"))
}

/// Returns a mutated corpus entry, or random bytes.
fn generate(rng: &mut ChaCha8Rng, corpus: &[Vec<u8>]) -> Vec<u8> {
    if corpus.is_empty() || rng.random_bool(0.4) {
        let mut input = vec![0; rng.random_range(0..LONGEST)];
        rng.fill_bytes(&mut input);
        return input;
    }
    let mut input = corpus[rng.random_range(0..corpus.len())].clone();
    for _ in 0..rng.random_range(1..8) {
        let at = rng.random_range(0..=input.len());
        match rng.random_range(0..4) {
            0 => input.insert(at, rng.random()),
            1 => input.truncate(at),
            2 if at < input.len() => input[at] = rng.random(),
            3 if at < input.len() => drop(input.remove(at)),
            _ => input.extend_from_slice(&corpus[rng.random_range(0..corpus.len())]),
        }
    }
    input
}

fn run_target(name: &str) {
    let (_, target) = find(name).expect("a target");
    let corpus = corpus(name);
    assert!(!corpus.is_empty(), "{name} has no corpus");
    corpus.iter().chain(&crashes(name)).for_each(|input| target(input));
    let mut rng = ChaCha8Rng::seed_from_u64(number("COTERIE_FUZZ_SEED", 1));
    for _ in 0..number("COTERIE_FUZZ_INPUTS", INPUTS) {
        let input = generate(&mut rng, &corpus);
        if std::panic::catch_unwind(|| target(&input)).is_err() {
            let path = std::env::temp_dir().join(format!("{name}.{}", std::process::id()));
            std::fs::write(&path, &input).unwrap();
            panic!("{name} fails on {}: keep it in testing/fuzz/crashes/{name}", path.display());
        }
    }
}

#[test]
fn framing_is_independent_of_chunking() {
    run_target("frames");
}

#[test]
fn compressed_frames_round_trip_and_expand_within_the_limit() {
    run_target("compression");
}

#[test]
fn decoded_messages_round_trip() {
    run_target("codecs");
}

#[test]
fn parsed_seed_lists_round_trip() {
    run_target("seed_lists");
}

#[test]
fn parsed_tokens_round_trip_and_changed_ones_never_verify() {
    run_target("tokens");
}

#[test]
fn scopes_allow_only_what_they_name() {
    run_target("scopes");
}

#[test]
fn peer_survives_arbitrary_input() {
    run_target("peer");
}

#[test]
fn registry_survives_arbitrary_log() {
    run_target("registry");
}

#[test]
fn ballot_survives_arbitrary_votes() {
    run_target("ballots");
}

#[test]
fn verified_backups_round_trip() {
    run_target("backups");
}

#[test]
fn migrated_rows_are_readable() {
    run_target("migration");
}

#[test]
fn certificates_yield_only_keys_that_they_contain() {
    run_target("certificates");
}

#[test]
fn check_urls_and_responses_stay_on_one_line() {
    run_target("checks");
}

#[test]
fn dns_responses_fit_their_transport() {
    run_target("dns");
}

#[test]
fn text_files_and_log_lines_never_panic() {
    run_target("files");
}

#[test]
fn http_requests_never_panic() {
    run_target("http");
}

#[test]
fn option_values_never_panic() {
    run_target("options");
}

#[test]
fn valid_registrations_survive_the_file() {
    run_target("registrations");
}

#[test]
fn json_messages_survive_the_binary_encoding() {
    run_target("json");
}

/// A search rarely finds the encodings of a new version by itself.
#[test]
fn codecs_corpus_has_the_newest_encodings() {
    let inputs = corpus("codecs");
    let mut messages = inputs.iter().filter_map(|input| decode(input).ok()?.message);
    assert!(messages.any(|message| matches!(message, Message::Session(SessionMessage::Exit(_)))));
    let entries: Vec<Entry> = inputs.iter().filter_map(|input| from_bytes(input).ok()).collect();
    assert!(entries.iter().any(|entry| matches!(entry.body, Body::SeedRemoveKeepingTokens(_))));
    assert!(entries.iter().any(|entry| !entry.exits().is_empty()));
    assert!(inputs.iter().any(|input| from_bytes::<Verdicts>(input).is_ok_and(|it| !it.stops.is_empty())));
    assert!(inputs.iter().any(|input| from_bytes::<Observations>(input).is_ok_and(|it| !it.late.is_empty())));
}

#[test]
fn registry_and_backups_corpora_keep_a_token() {
    let keeps_token = |registry: &Registry| registry.tokens().iter().any(|token| token.is_kept);
    let registry = corpus("registry").iter().map(|input| registry_after(input)).find(keeps_token);
    let snapshot = hex(&to_bytes(&registry.expect("a log that keeps a token")));
    let backups = corpus("backups");
    let mut saved = backups.iter().flat_map(|input| coterie_cli::backup::fuzz::parse(input));
    assert!(saved.any(|it| keeps_token(&it)), "add this line to backups.hex: {snapshot}");
}

#[test]
fn peer_corpus_resumes_from_a_saved_view() {
    assert!(peer_after(&[0xff]).view().is_empty());
    assert!(
        corpus("peer").iter().any(|input| input.starts_with(&[0xff]) && !peer_after(input).view().is_empty())
    );
}

/// `testing/fuzz/run all` finds the targets by their corpus files.
#[test]
fn every_target_has_a_corpus() {
    for (name, _) in TARGETS {
        assert!(!corpus(name).is_empty(), "{name} has no corpus");
    }
}
