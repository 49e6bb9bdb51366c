//! `coterie token`: creates a token for a secure cluster, or explains one.

pub(crate) mod first;
mod inspect;
mod record;
mod restriction;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::wall;
use coterie_common::base::limits::MEMBERS_MAX;
use coterie_common::net::key_file::read_key;
use coterie_common::net::options::parse_duration;
use coterie_common::net::process::block_on;
use coterie_common::net::token_file::{read_token_again, write_token};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Restriction, SecretKey, SeedKey, Token};

use crate::seed_client::{AnySeed, print};
use crate::tokens::TokenFormat;
use record::{NotRecorded, record};
use restriction::RestrictionArgs;

const UNKNOWN_KEY: &str = "no seed of the cluster has this key";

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
    /// Private key file of any seed [default: a key in the current directory, beside the seed list or in /etc/coterie]
    #[arg(long, value_name = "FILE", env = "COTERIE_KEY_FILE", help_heading = "Security")]
    key_file: Option<PathBuf>,
    /// Seed list of the cluster that records the token [default: the first list with the key, beside it or in the usual places]
    #[arg(long, value_name = "FILE", env = "COTERIE_CONFIG", help_heading = "Connection")]
    config: Option<PathBuf>,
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
    /// Use this for a workload whose addresses change, such as the pods of a Deployment.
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
        if let Some(file) = &self.inspect {
            return inspect::inspect(file, self.format.or_json(self.json));
        }
        let restriction = self.restriction.into_restriction().map_err(Failure::usage)?;
        let key = match &self.key_file {
            Some(file) => read_key(file)?,
            None => default_key(self.config.clone())?,
        };
        let token = sign(
            &key.secret,
            self.lasts,
            if self.reusable { Token::REUSABLE } else { self.uses },
            restriction,
        );
        let file = self.to.filter(|file| file != Path::new("-"));
        let mut recorded = Ok(());
        block_on(async {
            recorded = record(&token, &key, self.config, self.key_file.as_deref()).await;
            Ok(())
        })?;
        let notice = match recorded {
            Ok(()) => None,
            // A rotated key becomes valid when its seed restarts.
            Err(NotRecorded::UnknownKey)
                if key.changes.is_empty() && file.as_deref().is_some_and(holds_token) =>
            {
                return Err(Failure::running(format!(
                    "{UNKNOWN_KEY}, so the file keeps its token; use the key of a current seed, or another file"
                )));
            }
            Err(NotRecorded::UnknownKey) => {
                Some(format!("{UNKNOWN_KEY}, so the seeds reject the token until one has"))
            }
            Err(NotRecorded::Other(cause)) => Some(format!(
                "token {} is created, but `coterie tokens` may list it only after its first use: {cause}",
                token.id()
            )),
        };
        write(&token, file.as_deref())?;
        // A script may capture stderr together with the token.
        if let Some(notice) = notice.filter(|_| file.is_some() || io::stderr().is_terminal()) {
            diagnostics::print_line(&notice);
        }
        Ok(())
    }
}

fn holds_token(file: &Path) -> bool {
    matches!(read_token_again(file), Ok(Some(_)))
}

/// Returns the key of a listed seed from one of the default places.
fn default_key(config: Option<PathBuf>) -> Result<SeedKey, Failure> {
    let seed = AnySeed::of_list(config);
    let find = || {
        let auth = seed.auth().ok()?;
        let name = seed.addresses().ok()?.into_iter().find(|name| seed.holds_key_of(&auth, name))?;
        seed.seed_key(&auth, &name).ok()?
    };
    find().ok_or_else(|| {
        Failure::usage(
            "no seed's key was found; pass --key-file to create a token, or --inspect to explain one",
        )
    })
}

/// Signs an unrestricted token with the seed key in `key_file`. Writes it to the file `to`, or to stdout if that is
/// absent or `-`.
pub fn token(key_file: &Path, valid_for: Duration, uses: u32, to: Option<&Path>) -> Result<(), Failure> {
    write(&sign(&read_key(key_file)?.secret, valid_for, uses, None), to)
}

/// Creates a token. `uses` applies only to a join token.
pub(crate) fn sign(
    key: &SecretKey,
    valid_for: Duration,
    uses: u32,
    restriction: Option<Restriction>,
) -> Token {
    let can_join = restriction.as_ref().is_none_or(|it| it.scope().is_some());
    let uses = if can_join { uses } else { Token::REUSABLE };
    let token = Token::signed(key, rand::random(), wall().after(valid_for), uses);
    match restriction {
        Some(restriction) => token.restricted(key, restriction),
        None => token,
    }
}

fn write(token: &Token, to: Option<&Path>) -> Result<(), Failure> {
    match to.filter(|file| *file != Path::new("-")) {
        Some(file) => write_token(file, token),
        None => print(&token.to_string()).map(drop),
    }
}
