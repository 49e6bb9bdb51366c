//! A seed's key file, which only its owner may read.
//!
//! The first line is the secret key as 64 hexadecimal digits. Each further line is a key rotation, oldest first.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::Failure;
use super::platform::{is_private, private_file};
use crate::address::file_name_part;
use crate::clock::entropy;
use crate::seed_list::SeedEntry;
use crate::{KeyChange, PublicKey, SecretKey, SeedKey};

/// The default file name pattern of a seed's key.
pub const SEED_KEY_FILE: &str = "seed_{ip}_{port}.key";

/// Returns the file name that `pattern` gives for the seed at `host` and `port`.
pub fn key_file_of(pattern: &str, host: &str, port: u16) -> PathBuf {
    pattern.replace("{ip}", &file_name_part(host)).replace("{port}", &port.to_string()).into()
}

/// Reads the key in `file`.
pub fn read_key(file: &Path) -> Result<SeedKey, Failure> {
    let named = |reason: String| Failure::usage(format!("{}: {reason}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|e| {
        named(format!(
            "{e}; pass the key with --key-file, or create the keys of a new cluster with `coterie keygen`"
        ))
    })?;
    if !is_private(file)? {
        return Err(named(
            "other users can access this key; run `chmod 600` on it, or replace the key".to_owned(),
        ));
    }
    let (key, changes) = text.trim().split_once('\n').unwrap_or((text.trim(), ""));
    let secret = key.trim().parse();
    let secret = secret.map_err(|()| named("invalid key file; expected 64 hexadecimal digits".to_owned()))?;
    let changes: Result<Vec<KeyChange>, ()> = changes.lines().map(|change| change.trim().parse()).collect();
    let changes =
        changes.map_err(|()| named("invalid key rotation record after the first line".to_owned()))?;
    Ok(SeedKey { secret, changes })
}

/// Reads this seed's key, which must be the listed key or a successor. Returns `None` if the seed list has no key.
pub fn own_key(file: &Path, own: &SeedEntry) -> Result<Option<SeedKey>, Failure> {
    let Some(listed) = own.key else { return Ok(None) };
    let key = read_key(file)?;
    if key.is_or_succeeds(listed) {
        Ok(Some(key))
    } else {
        let file = file.display();
        let public = key.secret.public();
        Err(Failure::usage(format!(
            "{file}: contains the key {public}, but the seed list has {listed} for {own}"
        )))
    }
}

/// Generates a key in `file`, unless the file exists. Returns the public key in either case.
pub fn generate_key(file: &Path) -> Result<PublicKey, Failure> {
    let key = SecretKey::from_bytes(entropy());
    match create_private(file, &(key.to_text() + "\n")) {
        Ok(()) => Ok(key.public()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(read_key(file)?.secret.public()),
        Err(error) => Err(Failure::running(format!("{}: {error}", file.display()))),
    }
}

/// Rotates the key in `file`, and returns the new public key.
pub fn rotate_key(file: &Path) -> Result<PublicKey, Failure> {
    let key = read_key(file)?.rotated(SecretKey::from_bytes(entropy()));
    let changes = key.changes.iter().map(|change| format!("{change}\n"));
    replace_private(file, &(key.secret.to_text() + "\n" + &changes.collect::<String>()))?;
    Ok(key.secret.public())
}

/// Atomically replaces `file` with a file that contains `text` and that only its owner may read.
pub(super) fn replace_private(file: &Path, text: &str) -> Result<(), Failure> {
    let new = file.with_extension("new");
    // A killed process may have left the temporary file behind.
    let _ = std::fs::remove_file(&new);
    let written = create_private(&new, text).and_then(|()| std::fs::rename(&new, file));
    written.map_err(|error| Failure::running(format!("{}: {error}", file.display())))
}

/// Creates a file that contains `text` and that only its owner may read, and syncs it. Fails if the file exists.
fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = private_file(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_persists_and_must_be_private() {
        let directory = std::env::temp_dir().join(format!("coterie-key-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let file = directory.join("seed.key");
        let made = generate_key(&file).unwrap();
        assert_eq!(generate_key(&file).unwrap(), made);
        assert_eq!(read_key(&file).unwrap().secret.public(), made);
        let rotated = rotate_key(&file).unwrap();
        assert!(rotated != made && read_key(&file).unwrap().is_or_succeeds(made));
        let own = |key| SeedEntry { host: "s1".to_owned(), port: 1, key };
        assert_eq!(own_key(&file, &own(Some(made))).unwrap().unwrap().secret.public(), rotated);
        assert!(own_key(&file, &own(None)).unwrap().is_none());
        let other = Some(SecretKey::from_bytes([1; 32]).public());
        assert!(own_key(&file, &own(other)).unwrap_err().to_string().contains("but the seed list has "));
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
            assert!(read_key(&file).unwrap_err().to_string().contains("other users can access this key"));
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        }
        std::fs::write(&file, "abc\n").unwrap();
        assert!(read_key(&file).unwrap_err().to_string().ends_with("expected 64 hexadecimal digits"));
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
