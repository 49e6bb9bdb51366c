//! Runs every operator command and every HTTP route against one cluster that has all features on.
//!
//! The command line and the OpenAPI document decide which cases must exist. `fixture` describes the cluster.
//! `cli/tests/with_python` runs the same cases with Python members in the cluster.

mod candidates;
mod changes;
mod fixture;
mod older_member;
mod registrations;
mod reports;
mod routes;
mod seeds;
mod shards;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use clap::{Command, CommandFactory};
use coterie_cli::command::Cli;
use coterie_common::Instant;
use coterie_common::base::clock::Clock;

use crate::common::http::json;
use fixture::Credentials;
pub(crate) use fixture::Fixture;
#[allow(unused_imports, reason = "only the program with Python members uses them")]
pub(crate) use fixture::{Expected, Protocol};

/// A command or route, and the function that checks it. The function gets that name, and must undo its changes to
/// the members.
type Case = (&'static str, fn(&mut Fixture, &str));

/// The first case. The others run at the latest cluster version.
const UPGRADE: Case = ("upgrade", seeds::upgrade);

/// The commands that only read. Each runs with the seeds' keys, with only a join token, and with a read-only token.
const REPORTS: &[Case] = &[
    ("seed", reports::check_seeds),
    ("peer", reports::check_peers),
    ("members --format table", reports::members_table),
    ("members --format json", reports::members_json),
    ("members --format csv", reports::members_csv),
    ("services --format table", reports::services_table),
    ("services --format json", reports::services_json),
    ("services --format csv", reports::services_csv),
    ("elections --format text", reports::elections_text),
    ("elections --format json", reports::elections_json),
    ("shards --format text", shards::text),
    ("shards --format json", shards::json),
    ("status --format text", reports::status_text),
    ("status --format json", reports::status_json),
    ("status --format seed-list", reports::status_seed_list),
    ("explain --format text", reports::explain_text),
    ("explain --format json", reports::explain_json),
    ("explain --format perfetto", reports::explain_perfetto),
    ("explain --format shiviz", reports::explain_shiviz),
    ("top", reports::top),
    ("reach", reports::reach),
    ("rtt", reports::rtt),
    ("doctor", reports::doctor),
    ("seed-can-stop", reports::can_stop),
    ("tokens --format text", reports::tokens_text),
    ("tokens --format json", reports::tokens_json),
];

/// The other cases, in the order in which they run.
const CASES: &[Case] = &[
    ("GET /health", routes::health),
    ("GET /ready", routes::ready),
    ("GET /metrics", routes::metrics),
    ("GET /v1/view", routes::view),
    ("GET /v1/members", routes::members),
    ("GET /v1/members/{address}", routes::member),
    ("GET /v1/services", routes::services),
    ("GET /v1/services/{name}", routes::service),
    ("GET /v1/prometheus/targets", routes::targets),
    ("GET /v1/elections", routes::elections),
    ("GET /v1/elections/{name}", routes::election),
    ("GET /v1/elections/{name}/waiting", candidates::waiting),
    ("GET /v1/shard-groups", shards::groups),
    ("GET /v1/shard-groups/{name}", shards::group),
    ("GET /v1/shard-groups/{name}/owners", shards::owners),
    ("GET /v1/deaths", routes::departures),
    ("GET /v1/ended", routes::departures),
    ("GET /v1/deaths/{incarnation}", routes::death),
    ("GET /v1/history", reports::history_route),
    ("GET /v1/epochs", routes::epochs),
    ("GET /v1/problems", routes::problems),
    ("GET /v1/seeds", routes::seeds),
    ("GET /v1/versions", routes::versions),
    ("GET /v1/overlay", routes::overlay),
    ("GET /v1/agreement", routes::agreement),
    ("GET /v1/orders", routes::orders),
    ("POST /v1/orders", routes::order),
    ("send", changes::send),
    ("POST /v1/broadcast", changes::broadcast),
    ("GET /v1/messages", changes::messages),
    ("drain", changes::drain),
    ("PUT /v1/drain", changes::start_draining),
    ("DELETE /v1/drain", changes::end_draining),
    ("tag", changes::tag),
    ("PATCH /v1/tags", changes::edit_tags),
    ("PUT /v1/registrations/{id}", registrations::register),
    ("GET /v1/registrations", registrations::list),
    ("GET /v1/registrations/{id}", registrations::show),
    ("PUT /v1/registrations/{id}/health", registrations::report),
    ("PUT /v1/registrations/{id}/drain", registrations::drain),
    ("DELETE /v1/registrations/{id}/drain", registrations::end_drain),
    ("DELETE /v1/registrations/{id}", registrations::deregister),
    ("POST /v1/attachments", registrations::attach),
    ("watch", changes::watch),
    ("GET /v1/events", changes::events),
    ("lead", changes::lead),
    ("POST /v1/elections/{name}/candidates", candidates::campaign),
    ("POST /v1/shard-groups/{name}/candidates", candidates::own_shards),
    ("POST /v1/candidates/{id}/renew", candidates::renew),
    ("POST /v1/candidates/{id}/release", candidates::release),
    ("POST /v1/candidates/{id}/stop", candidates::stop),
    ("DELETE /v1/candidates/{id}", candidates::withdraw),
    ("token --format text", changes::token),
    ("token --format json", changes::inspect_token),
    ("POST /v1/leave", changes::leave),
    ("revoke", changes::revoke),
    ("seed-add", seeds::add),
    ("seed-replace", seeds::replace),
    ("seed-remove", seeds::remove),
    ("keygen", seeds::rotate_key),
    ("backup save", seeds::save),
    ("backup verify", seeds::verify),
    ("backup restore", seeds::restore),
];

/// The commands that have no case, each with the reason. An exemption covers the command's subcommands.
const EXEMPT: [(&str, &str); 5] = [
    ("init", "writes the files of another cluster"),
    ("up", "starts its own cluster"),
    ("share", "only changes a directory"),
    ("completions", "only prints a script"),
    ("man", "only prints a page"),
];

/// Returns the names of the cases that the subcommands of `parent` need: one for each output format.
pub(crate) fn commands_below(parent: &Command) -> Vec<String> {
    let cases = |command: &Command| {
        let name = command.get_name();
        let mut variants = commands_below(command);
        let format = command.get_arguments().find(|argument| argument.get_long() == Some("format"));
        let formats = format.into_iter().flat_map(clap::Arg::get_possible_values);
        variants.extend(formats.map(|format| format!("--format {}", format.get_name())));
        if variants.is_empty() || EXEMPT.iter().any(|(exempt, _)| *exempt == name) {
            return vec![name.to_owned()];
        }
        variants.iter().map(|variant| format!("{name} {variant}")).collect()
    };
    parent.get_subcommands().flat_map(cases).collect()
}

/// Returns the routes of the OpenAPI document, such as `GET /v1/view`.
pub(crate) fn documented_routes(at: SocketAddr) -> Vec<String> {
    let document = json(at, "/openapi.json");
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys();
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    routes
}

/// Runs every case. After each one, all members must still have their incarnations, services and leaderships.
pub(crate) fn run_cases(mut fixture: Fixture) {
    let required: BTreeSet<String> =
        commands_below(&Cli::command()).into_iter().chain(documented_routes(fixture.http(0))).collect();
    let names = [UPGRADE]
        .iter()
        .chain(REPORTS)
        .chain(CASES)
        .map(|(name, _)| *name)
        .chain(EXEMPT.map(|(name, _)| name));
    let covered: BTreeSet<String> = names.map(str::to_owned).collect();
    let differing: Vec<&String> = required.symmetric_difference(&covered).collect();
    assert!(differing.is_empty(), "each command and route needs one case or exemption: {differing:?}");
    let clock = Clock::start();
    let (keys, token) = (Credentials::SeedKeys, Credentials::JoinToken);
    fixture.write_read_only_token();
    let reader = Credentials::ReadOnlyToken;
    for (cases, credentials) in
        [(&[UPGRADE][..], keys), (REPORTS, keys), (REPORTS, token), (REPORTS, reader), (CASES, keys)]
    {
        fixture.credentials = credentials;
        for (name, case) in cases {
            println!("{:.1?}: {name}, with {credentials:?}", clock.now().since(Instant::START));
            case(&mut fixture, name);
            fixture.wait_for_state();
            // The only active candidate has no shards while this case leaves it draining.
            if *name != "PUT /v1/drain" {
                shards::wait_for_owners(&fixture);
            }
        }
    }
}
