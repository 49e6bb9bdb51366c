//! `coterie token`: creates a token for a secure cluster, or explains one.

mod inspect;
mod restriction;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::wall;
use coterie_common::base::limits::MEMBERS_MAX;
use coterie_common::net::Failure;
use coterie_common::net::key_file::read_key;
use coterie_common::net::options::parse_duration;
use coterie_common::net::token_file::write_token;
use coterie_common::{Restriction, Token};

use crate::seed_client::print;
use crate::tokens::TokenFormat;
use restriction::RestrictionArgs;

/// The options that `--inspect` excludes.
const CREATION_OPTIONS: [&str; 9] = [
    "key_file",
    "lasts",
    "uses",
    "reusable",
    "to",
    "name",
    "read_only",
    restriction::SCOPE_OPTIONS,
    restriction::OPERATOR_OPTIONS,
];

/// Command-line options of `coterie token`.
#[derive(Args, Debug)]
pub struct TokenArgs {
    /// Private key file of any seed
    #[arg(long, value_name = "FILE", env = "COTERIE_KEY_FILE", required_unless_present = "inspect")]
    #[arg(help_heading = "Security")]
    key_file: Option<PathBuf>,
    /// How long the token admits new addresses or allows requests, such as 30m or 1h
    #[arg(
        long = "for",
        value_name = "TIME",
        default_value = "1h",
        value_parser = parse_duration,
        help_heading = "Security"
    )]
    lasts: Duration,
    /// Number of different addresses that the token admits
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=MEMBERS_MAX as i64),
        conflicts_with = "read_only",
        help_heading = "Security"
    )]
    uses: u32,
    /// Admit any number of addresses until the token expires or is revoked
    ///
    /// Use this for a workload whose addresses change, such as the pods of a Deployment. It needs cluster version 4.
    #[arg(long, conflicts_with_all = ["uses", "read_only"], help_heading = "Security")]
    reusable: bool,
    #[command(flatten)]
    restriction: RestrictionArgs,
    /// Write the token to this file, readable only by its owner, instead of stdout
    ///
    /// An existing file must be empty or hold a token.
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    to: Option<PathBuf>,
    /// Explain the token in this file, or in stdin for -, instead of creating one
    ///
    /// The output never contains the token. The exit status is 1 if the signature is invalid.
    #[arg(long, value_name = "FILE", conflicts_with_all = CREATION_OPTIONS, help_heading = "Output")]
    inspect: Option<PathBuf>,
    /// Output format of --inspect
    #[arg(long, value_name = "FORMAT", default_value = "text", conflicts_with_all = CREATION_OPTIONS)]
    #[arg(help_heading = "Output")]
    format: TokenFormat,
    /// Short for --format json
    #[arg(long, conflicts_with = "format", conflicts_with_all = CREATION_OPTIONS, help_heading = "Output")]
    json: bool,
}

impl TokenArgs {
    /// Creates or explains a token.
    pub fn execute(self) -> Result<(), Failure> {
        match (&self.inspect, &self.key_file) {
            (Some(file), _) => inspect::inspect(file, self.format.or_json(self.json)),
            (None, Some(key_file)) => {
                let restriction = self.restriction.into_restriction().map_err(Failure::usage)?;
                let can_join = restriction.as_ref().is_none_or(|it| it.scope().is_some());
                let uses = if self.reusable || !can_join { Token::REUSABLE } else { self.uses };
                create(key_file, self.lasts, uses, restriction, self.to.as_deref())
            }
            (None, None) => {
                Err(Failure::usage("pass --key-file to create a token, or --inspect to explain one"))
            }
        }
    }
}

/// Signs an unrestricted token with the seed key in `key_file`. Writes it to the file `to`, or to stdout if that is
/// absent or `-`.
pub fn token(key_file: &Path, valid_for: Duration, uses: u32, to: Option<&Path>) -> Result<(), Failure> {
    create(key_file, valid_for, uses, None, to)
}

fn create(
    key_file: &Path,
    valid_for: Duration,
    uses: u32,
    restriction: Option<Restriction>,
    to: Option<&Path>,
) -> Result<(), Failure> {
    let key = read_key(key_file)?.secret;
    let mut token = Token::signed(&key, rand::random(), wall().after(valid_for), uses);
    if let Some(restriction) = restriction {
        token = token.restricted(&key, restriction);
    }
    match to.filter(|file| *file != Path::new("-")) {
        Some(file) => write_token(file, &token),
        None => print(&token.to_string()).map(drop),
    }
}
