//! The backup file.
//!
//! ```text
//! magic (16 bytes) | format (4 bytes, big-endian) | body | SHA-256 of all earlier bytes (32 bytes)
//! ```
//!
//! Every format keeps this frame. In format 1 the body is an [`Origin`] and the bytes of a snapshot, in binary form.
//! Backups outlive the program that wrote them, so a change to the body needs a new format number.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use coterie_common::base::limits::BACKUP_BYTES_MAX;
use coterie_common::net::Failure;
use coterie_common::wire::codec::{from_large_bytes, to_bytes};
use coterie_common::{Timestamp, Version};
use coterie_seed::core::Registry;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const MAGIC: &[u8; 16] = b"COTERIE BACKUP\r\n";

pub(super) const FORMAT: u32 = 1;

/// Returns whether `file` is `-`, which stands for stdin or stdout.
pub(super) fn is_standard_stream(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// When and where a backup was taken.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The time on the host that saved the backup.
    pub(super) saved_at: Timestamp,
    /// The address of the seed that sent the snapshot.
    pub(super) seed: String,
    /// Whether the snapshot was taken without a linearizable read.
    pub(super) is_stale: bool,
    /// The cluster version. It explains a snapshot that an older program cannot decode.
    pub(super) version: Version,
}

/// A verified backup. Its registry is consistent and belongs to a cluster.
#[derive(Debug)]
pub(super) struct Backup {
    pub(super) origin: Origin,
    pub(super) registry: Registry,
}

impl Backup {
    /// Reads and verifies `file`, or stdin for `-`.
    pub(super) fn read(file: &Path) -> Result<Self, Failure> {
        if is_standard_stream(file) {
            return read_from(io::stdin()).map_err(|error| Failure::running(format!("stdin: {error}")));
        }
        File::open(file)
            .and_then(read_from)
            .map_err(|error| Failure::running(format!("{}: {error}", file.display())))
    }

    /// Verifies a backup and writes it to stdout. A reader that closes the pipe early causes a failure.
    pub(super) fn write_to_stdout(origin: Origin, snapshot: Vec<u8>) -> Result<Self, Failure> {
        let bytes = encode(origin, snapshot);
        let write = || -> io::Result<Self> {
            let backup = decode(&bytes).map_err(io::Error::other)?;
            let mut stdout = io::stdout().lock();
            stdout.write_all(&bytes)?;
            stdout.flush()?;
            Ok(backup)
        };
        write().map_err(|error| Failure::running(format!("cannot save the backup to stdout: {error}")))
    }
}

fn read_from(source: impl Read) -> io::Result<Backup> {
    decode(&read_bytes(source)?).map_err(io::Error::other)
}

/// Reads at most one byte more than a backup can have.
pub(super) fn read_bytes(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(BACKUP_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns whether `bytes` are a backup, which may be truncated or damaged.
pub(super) fn is_backup(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC) || MAGIC.starts_with(bytes)
}

/// Returns the content of a backup file.
pub(super) fn encode(origin: Origin, snapshot: Vec<u8>) -> Vec<u8> {
    seal(FORMAT, &to_bytes(&(origin, snapshot)))
}

/// Puts `body` in the frame of a backup file.
pub(super) fn seal(format: u32, body: &[u8]) -> Vec<u8> {
    let mut bytes = [MAGIC.as_slice(), &format.to_be_bytes(), body].concat();
    let checksum = Sha256::digest(&bytes);
    bytes.extend_from_slice(&checksum);
    bytes
}

/// Verifies the frame of a backup file, and returns the format and the body.
fn unseal(bytes: &[u8]) -> Result<(u32, &[u8]), String> {
    if !is_backup(bytes) {
        return Err("not a Coterie backup".to_owned());
    }
    if bytes.len() > BACKUP_BYTES_MAX {
        return Err(format!("the backup is larger than the limit of {BACKUP_BYTES_MAX} bytes"));
    }
    let verified = bytes.split_last_chunk::<32>().and_then(|(content, checksum)| {
        let (format, body) = content.strip_prefix(MAGIC)?.split_first_chunk()?;
        (Sha256::digest(content)[..] == checksum[..]).then_some((u32::from_be_bytes(*format), body))
    });
    verified.ok_or_else(|| "the backup is truncated or damaged: its checksum does not match".to_owned())
}

pub(super) fn decode(bytes: &[u8]) -> Result<Backup, String> {
    let (format, body) = unseal(bytes)?;
    if format != FORMAT {
        return Err(format!(
            "the backup has format {format}, but this program supports format {FORMAT}; use the release that saved it"
        ));
    }
    let invalid = |reason: String| format!("the backup is invalid: {reason}");
    let (origin, snapshot): (Origin, Vec<u8>) =
        from_large_bytes(body).map_err(|error| invalid(error.to_string()))?;
    check_version(origin.version)?;
    let registry: Registry = from_large_bytes(&snapshot).map_err(|error| invalid(error.to_string()))?;
    // An upgrade may have been committed between the seed's status and its snapshot.
    check_version(registry.version())?;
    registry.check().map_err(invalid)?;
    if registry.cluster().is_none() {
        return Err(invalid("it holds no cluster".to_owned()));
    }
    Ok(Backup { origin, registry })
}

fn check_version(version: Version) -> Result<(), String> {
    if version <= Version::LATEST {
        return Ok(());
    }
    Err(format!(
        "the backup has cluster version {version}, but this program supports versions up to {}; use a newer release",
        Version::LATEST
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &[u8] = include_bytes!("../../tests/recovery/backups/format-1-version-2.backup");

    fn origin(version: Version) -> Origin {
        Origin { saved_at: Timestamp::default(), seed: "s1:1".to_owned(), is_stale: false, version }
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        assert!(decode(SAMPLE).is_ok());
        for position in 0..SAMPLE.len() {
            assert!(decode(&SAMPLE[..position]).unwrap_err().contains("truncated"), "{position}");
            let mut changed = SAMPLE.to_vec();
            changed[position] ^= 1;
            assert!(decode(&changed).is_err(), "{position}");
        }
        assert!(decode(&[SAMPLE, b"\n"].concat()).is_err());
    }

    #[test]
    fn unusable_backup_with_valid_checksum_names_the_cause() {
        let body = |version| to_bytes(&(origin(version), to_bytes(&Registry::default())));
        for (bytes, cause) in [
            (seal(FORMAT + 1, b""), "has format 2"),
            (seal(FORMAT, b""), "is invalid"),
            (seal(FORMAT, &body(Version(200))), "has cluster version 200"),
            (seal(FORMAT, &body(Version::OLDEST)), "holds no cluster"),
            ([MAGIC.as_slice(), &vec![0; BACKUP_BYTES_MAX]].concat(), "larger than the limit"),
        ] {
            let error = decode(&bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
