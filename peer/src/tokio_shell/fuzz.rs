//! The entry points through which `testing/fuzz` reaches private parsers. They are not a stable API.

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

/// Parses `text` as the record in a state directory.
pub fn state_record(text: &str) {
    super::state_dir::record::check_round_trip(text);
}

/// Parses `input` as the view in a state directory, with and without its header and hash. Returns whether it is one without.
pub fn saved_view(input: &[u8]) -> bool {
    super::state_dir::view_file::check_round_trip(input)
}
