//! `coterie token`: creates a join token for a secure cluster.

use std::path::Path;
use std::time::Duration;

use coterie_common::Token;
use coterie_common::clock::wall;
use coterie_common::net::Failure;
use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::write_token;

use crate::seed_client::print;

/// Signs a token with the seed key in `key_file`. Writes it to the file `to`, or to stdout if that is absent or `-`.
pub fn token(key_file: &Path, valid_for: Duration, uses: u32, to: Option<&Path>) -> Result<(), Failure> {
    let token = Token::signed(&read_key(key_file)?.secret, rand::random(), wall().after(valid_for), uses);
    match to.filter(|file| *file != Path::new("-")) {
        Some(file) => write_token(file, &token),
        None => print(&token.to_string()).map(drop),
    }
}
