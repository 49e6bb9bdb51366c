//! Writes a backup to its file, without destroying anything but an earlier backup of the same cluster.
//!
//! Seeds that have lost their data bootstrap an empty cluster, and a nightly job then saves that. Such a job must also
//! keep working after a restore, which changes the cluster's ID too. Another cluster's backup is therefore moved aside.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};

use coterie_common::base::log_event::hex;
use coterie_common::net::platform::{Readers, open_replacement};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::ClusterId;
use sha2::{Digest, Sha256};

use super::file::{Backup, decode, is_backup, read_bytes};

/// What an existing backup belongs to.
#[derive(Debug, PartialEq)]
enum Owner {
    Cluster(ClusterId),
    /// The backup is damaged, or a newer release has saved it. The text is a digest of the file.
    Unknown(String),
}

impl Owner {
    /// Returns the owner of the backup in `file`, or `None` if the file is missing or empty. Fails for any other file.
    fn of(file: &Path) -> Result<Option<Owner>, Failure> {
        let refusal = |cause: &str| {
            let file = file.display();
            Failure::usage(format!(
                "{file}: will not overwrite this file, because {cause}; choose another file"
            ))
        };
        match fs::symlink_metadata(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(cannot_save(file, error)),
            // The rename would replace a device or a link itself.
            Ok(existing) if !existing.is_file() => {
                let cause = "it exists and is not a regular file; name the file itself, or `-` for stdout";
                return Err(cannot_save(file, cause));
            }
            Ok(existing) if existing.len() == 0 => return Ok(None),
            Ok(_) => {}
        }
        let bytes = File::open(file).and_then(read_bytes);
        let bytes = bytes.map_err(|error| refusal(&format!("it cannot be read: {error}")))?;
        if !is_backup(&bytes) {
            return Err(refusal("it is not a Coterie backup"));
        }
        let cluster = decode(&bytes).ok().and_then(|backup| backup.registry.cluster());
        Ok(Some(cluster.map_or_else(|| Owner::Unknown(hex(&Sha256::digest(&bytes)[..4])), Owner::Cluster)))
    }
}

fn cannot_save(file: &Path, cause: impl std::fmt::Display) -> Failure {
    Failure::running(format!("cannot save {}: {cause}", file.display()))
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}

/// Writes the backup in `bytes` to a temporary file, reads it back, and replaces `file` with it. If that fails, an existing
/// backup stays intact.
pub(super) fn replace(file: &Path, bytes: &[u8]) -> Result<Backup, Failure> {
    let old = Owner::of(file)?;
    let mut new = open_replacement(file, Readers::Owner).map_err(|error| cannot_save(file, error))?;
    let backup = write_and_verify(&mut new, bytes).map_err(|error| cannot_save(file, error))?;
    if let Some(old) = old.filter(|old| Some(old) != backup.registry.cluster().map(Owner::Cluster).as_ref()) {
        move_aside(file, &old)?;
    }
    // This syncs the directory, and so the move too.
    new.commit().map_err(|error| cannot_save(file, error))?;
    Ok(backup)
}

fn write_and_verify(file: &mut File, bytes: &[u8]) -> io::Result<Backup> {
    file.write_all(bytes)?;
    file.sync_all()?;
    file.rewind()?;
    decode(&read_bytes(file)?).map_err(io::Error::other)
}

/// Renames the backup in `file` after its `owner`, and warns. Each owner has one such name, which bounds the files of two
/// clusters that take turns.
fn move_aside(file: &Path, owner: &Owner) -> Result<(), Failure> {
    let (suffix, content) = match owner {
        Owner::Cluster(cluster) => (cluster.to_hex(), "a backup of another cluster"),
        Owner::Unknown(digest) => (format!("unreadable-{digest}"), "a backup that this program cannot read"),
    };
    let aside = with_suffix(file, &suffix);
    let (from, to) = (file.display(), aside.display());
    if Owner::of(&aside)?.is_some_and(|other| other != *owner) {
        return Err(cannot_save(file, format!("it holds {content}, and {to} holds a third; move that away")));
    }
    fs::rename(file, &aside)
        .map_err(|error| cannot_save(file, format!("cannot move it to {to}: {error}")))?;
    let advice = match owner {
        Owner::Cluster(_) => "unless you have restored the cluster, its seeds may have lost their data",
        Owner::Unknown(_) => "`coterie backup verify` gives the cause",
    };
    diagnostics::print_line(&format!("warning: {from} held {content}, which is now in {to}; {advice}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::file::seal;

    const ONE: &[u8] = include_bytes!("../../tests/recovery/backups/format-1-version-1.backup");
    const OTHER: &[u8] = include_bytes!("../../tests/recovery/backups/format-1-version-2.backup");

    fn contents(directory: &Path) -> Vec<Vec<u8>> {
        let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files.into_iter().map(|file| fs::read(file).unwrap()).collect()
    }

    #[test]
    fn clusters_that_take_turns_keep_one_extra_file_each() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("nightly");
        for bytes in [ONE, OTHER].repeat(4) {
            replace(&file, bytes).unwrap();
        }
        let found = contents(directory.path());
        assert!(found.len() == 3 && found[0] == OTHER && found.contains(&ONE.to_vec()));
    }

    #[test]
    fn unreadable_backup_is_moved_aside() {
        for unreadable in [&ONE[..ONE.len() - 1], &seal(2, b"newer")] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("nightly");
            fs::write(&file, unreadable).unwrap();
            replace(&file, ONE).unwrap();
            assert_eq!(contents(directory.path()), [ONE, unreadable]);
        }
    }

    #[test]
    fn file_in_the_way_of_a_moved_backup_stays() {
        for obstacle in [b"notes".as_slice(), OTHER] {
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("nightly");
            let cluster = replace(&file, ONE).unwrap().registry.cluster().unwrap();
            fs::write(with_suffix(&file, &cluster.to_hex()), obstacle).unwrap();
            assert!(replace(&file, OTHER).unwrap_err().to_string().contains(&cluster.to_hex()));
            assert_eq!(contents(directory.path()), [ONE, obstacle]);
        }
    }

    #[test]
    fn failed_verification_keeps_the_existing_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup");
        fs::write(&file, OTHER).unwrap();
        assert!(replace(&file, &seal(1, b"invalid")).is_err());
        assert_eq!(fs::read(&file).unwrap(), OTHER);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
