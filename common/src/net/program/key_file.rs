//! A seed's key file. Only its owner may read it, and also its group if the owner is root.
//!
//! The first line is the secret key as 64 hexadecimal digits. Each further line is a key rotation, oldest first.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::base::address::file_name_part;
use crate::base::clock::entropy;
use crate::identity::seed_list::SeedEntry;
use crate::net::Failure;
use crate::net::platform::{Readers, exposed_mode, private_file, read_text, regular_target, replace_file};
use crate::{KeyChange, PublicKey, SecretKey, SeedKey};

/// The default file name pattern of a seed's key.
pub const SEED_KEY_FILE: &str = "seed_{ip}_{port}.key";

/// The advice for a key on a read-only mount, where `chmod` and `chown` fail.
const SECRET_ADVICE: &str =
    "for a Kubernetes Secret, set the volume's `defaultMode: 0440` and the pod's `fsGroup`";

/// Returns the file name that `pattern` gives for the seed at `host` and `port`.
pub fn key_file_of(pattern: &str, host: &str, port: u16) -> PathBuf {
    pattern.replace("{ip}", &file_name_part(host)).replace("{port}", &port.to_string()).into()
}

/// Reads the key in `file`.
pub fn read_key(file: &Path) -> Result<SeedKey, Failure> {
    let named = |reason: String| Failure::usage(format!("{}: {reason}", file.display()));
    let text = read_text(file).map_err(|error| named(explain_read_error(&error)))?;
    if let Some(mode) = exposed_mode(&file.metadata()?) {
        return Err(named(format!(
            "other users can access this key (mode {mode:04o}); run `chmod 600` on it, or make root its owner with \
             mode 0640; {SECRET_ADVICE}"
        )));
    }
    parse_key(&text).map_err(|reason| named(reason.to_owned()))
}

fn explain_read_error(error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::NotFound => {
            "pass the key with --key-file, or create the keys of a new cluster with `coterie keygen`"
        }
        io::ErrorKind::PermissionDenied => &format!(
            "make this user the key's owner, or make root its owner with this user's group and mode 0640; \
             {SECRET_ADVICE}"
        ),
        io::ErrorKind::IsADirectory => "pass the path of the key file inside it with --key-file",
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}

fn parse_key(text: &str) -> Result<SeedKey, &'static str> {
    let mut lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    let secret = lines.next().unwrap_or_default().parse();
    let secret = secret.map_err(|()| "invalid key file; expected 64 hexadecimal digits")?;
    let changes: Result<Vec<KeyChange>, ()> = lines.map(str::parse).collect();
    let changes = changes.map_err(|()| "invalid key rotation record after the first line")?;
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
    let target = regular_target(file).map(|target| target.unwrap_or_else(|| file.to_owned()));
    match target.and_then(|target| create_private(&target, &(key.to_text() + "\n"))) {
        Ok(()) => Ok(key.public()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(read_key(file)?.secret.public()),
        Err(error) => Err(Failure::running(format!("{}: {error}", file.display()))),
    }
}

/// Rotates the key in `file`, and returns the new public key.
pub fn rotate_key(file: &Path) -> Result<PublicKey, Failure> {
    let key = read_key(file)?.rotated(SecretKey::from_bytes(entropy()));
    let changes = key.changes.iter().map(|change| format!("{change}\n"));
    let text = key.secret.to_text() + "\n" + &changes.collect::<String>();
    replace_file(file, text.as_bytes(), Readers::Service).map_err(|error| {
        let file = file.display();
        Failure::running(format!("{file}: {error}; rotate a writable copy of the key, and then install that"))
    })?;
    Ok(key.secret.public())
}

/// Creates a file that contains `text` and that only its owner may read, and syncs it. Fails if the file exists.
pub(super) fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = private_file(path)?;
    // A partial file, as on a full disk, would pass for an existing key at the next attempt.
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).inspect_err(|_| {
        let _ = std::fs::remove_file(path);
    })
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
            for mode in [0o644, 0o660] {
                std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
                let error = read_key(&file).unwrap_err().to_string();
                for part in ["other users can access this key", "chmod", "defaultMode", "fsGroup"] {
                    assert!(error.contains(part), "{error}");
                }
            }
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        }
        std::fs::write(&file, "abc\n").unwrap();
        assert!(read_key(&file).unwrap_err().to_string().ends_with("expected 64 hexadecimal digits"));
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
