//! The entry point through which `testing/fuzz` reaches the options for services. It is not a stable API.

use clap::{Args, Command, FromArgMatches};

use super::services::ServiceArgs;

/// Parses a value of `--service` and one of `--health-check` together. Runs no check.
pub fn services(service: &str, check: &str) {
    let words = ["peer".to_owned(), format!("--service={service}"), format!("--health-check={check}")];
    let matches = ServiceArgs::augment_args(Command::new("peer")).try_get_matches_from(words);
    if let Ok(args) = matches.and_then(|matches| ServiceArgs::from_arg_matches(&matches)) {
        let _ = args.plan();
    }
}
