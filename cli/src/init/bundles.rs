//! The contents of the bundles. `files` has the texts, in which `{name}` marks a value.

use std::time::Duration;

use coterie_common::base::address::file_name_part;
use coterie_common::base::clock::entropy;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of};
use coterie_common::{OperatorRights, Restriction, Rights, SecretKey, Token};

use super::plan::{PlannedSeed, SEED_MONITOR_PORT};
use crate::config_directory::{JOIN_TOKEN, OPERATOR_TOKEN, SEED_LIST};
pub(super) use crate::token::first::JOIN_TOKEN_DAYS;
use crate::token::sign;

pub(super) const OPERATOR_TOKEN_DAYS: u64 = 90;

/// A directory, with the name and the text of each file.
pub(super) struct Bundle {
    pub(super) name: String,
    pub(super) files: Vec<(String, String)>,
}

/// Returns the name of the bundle of `seed`.
pub(super) fn name_of(seed: &PlannedSeed) -> String {
    format!("seed-{}", file_name_part(&seed.host))
}

/// Generates the keys and the tokens, and returns all bundles. The first seed signs the tokens.
pub(super) fn create(seeds: &[PlannedSeed], operator: &str) -> Vec<Bundle> {
    let keyed: Vec<_> = seeds.iter().map(|seed| (seed, SecretKey::from_bytes(entropy()))).collect();
    let Some((_, signer)) = keyed.first() else { return Vec::new() };
    let file = |name: &str, text: String| (name.to_owned(), text);
    let list = file(SEED_LIST, seed_list(&keyed));
    let key_file = |(seed, key): &(&PlannedSeed, SecretKey)| {
        file(&key_file_of(SEED_KEY_FILE, &seed.host, seed.port).to_string_lossy(), key.to_text() + "\n")
    };
    let token_file = |name, days: u64, restriction| {
        file(
            name,
            format!("{}\n", sign(signer, Duration::from_secs(days * 86_400), Token::REUSABLE, restriction)),
        )
    };
    let installable = |name: &str, own: [(String, String); 2]| {
        let script = file("install", include_str!("files/install").to_owned());
        Bundle { name: name.to_owned(), files: [script, list.clone()].into_iter().chain(own).collect() }
    };
    let any_host = if seeds.iter().any(|seed| seed.host.contains(':')) { "[::]" } else { "0.0.0.0" };
    let settings = |text: &str| text.replace("{any_host}", any_host);

    let of_seed = |it @ (seed, _): &(&PlannedSeed, SecretKey)| {
        let text = settings(include_str!("files/seed.env")).replace("{address}", &seed.at(seed.port));
        installable(&name_of(seed), [file("seed.env", text), key_file(it)])
    };
    let mut bundles: Vec<_> = keyed.iter().map(of_seed).collect();
    let peer_settings = file("peer.env", settings(include_str!("files/peer.env")));
    bundles.push(installable("peer", [peer_settings, token_file(JOIN_TOKEN, JOIN_TOKEN_DAYS, None)]));
    let rights = Rights::Operator(OperatorRights { may_back_up: true, may_drain: true, team: None });
    let restriction = Restriction { name: Some(operator.to_owned()), rights };
    let token = token_file(OPERATOR_TOKEN, OPERATOR_TOKEN_DAYS, Some(restriction));
    bundles.push(installable("operator", [token, file("prometheus.yml", prometheus_job(seeds))]));
    bundles
        .push(Bundle { name: "keys".to_owned(), files: keyed.iter().map(key_file).chain([list]).collect() });
    bundles
}

fn seed_list(seeds: &[(&PlannedSeed, SecretKey)]) -> String {
    let line = |(seed, key): &(&PlannedSeed, SecretKey)| {
        format!("{},{},{}  # zone {}\n", seed.host, seed.port, key.public(), seed.zone)
    };
    let heading = "# Each seed's host, port and public key. This file holds no secret.\n";
    heading.to_owned() + &seeds.iter().map(line).collect::<String>()
}

fn prometheus_job(seeds: &[PlannedSeed]) -> String {
    let target = |seed: &PlannedSeed| {
        format!(
            "      - {{targets: [\"{}\"], labels: {{zone: \"{}\"}}}}\n",
            seed.at(SEED_MONITOR_PORT),
            seed.zone
        )
    };
    include_str!("files/prometheus.yml").to_owned() + &seeds.iter().map(target).collect::<String>()
}
