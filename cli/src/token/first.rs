//! The join token that `coterie keygen` writes for a new secure cluster.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use coterie_common::net::Failure;
use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::{JOIN_TOKEN, create_token, read_token_again};
use coterie_common::{PublicKey, Token};

use super::sign;

/// How long the first join token of a cluster admits new addresses.
pub(crate) const JOIN_TOKEN_DAYS: u64 = 365;

/// Creates a reusable join token beside the key file `signer`, unless its file exists. `keys` are the public keys of all
/// seeds. Returns a line for the user.
pub(crate) fn create_first(signer: &Path, keys: &[PublicKey]) -> Result<String, Failure> {
    let file = signer.with_file_name(JOIN_TOKEN);
    let lasts = Duration::from_secs(JOIN_TOKEN_DAYS * 86_400);
    let token = sign(&read_key(signer)?.secret, lasts, Token::REUSABLE, None);
    let name = file.display();
    match create_token(&file, &token) {
        Ok(()) => Ok(format!(
            "{name}: secret that admits any number of members for {JOIN_TOKEN_DAYS} days; copy it beside each peer's \
             seed list"
        )),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(match read_token_again(&file) {
            Ok(Some(old)) if keys.contains(&old.seed) => format!("{name}: kept the existing join token"),
            Ok(_) | Err(_) => format!(
                "{name}: kept the existing file, which holds no token of these keys; create one with `coterie token`"
            ),
        }),
        Err(error) => Err(Failure::running(format!("{name}: {error}"))),
    }
}
