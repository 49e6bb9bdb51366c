//! The file of `--registrations-file`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use coterie_common::net::Failure;
use coterie_common::net::platform::{FileLock, Readers, read_text, regular_target, replace_file};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::definition::Definition;

/// The version of the format that this release reads and writes.
const FORMAT: u64 = 1;

/// The advice for a file that the peer cannot use.
const REMEDY: &str = "the peer does not overwrite it, so repair it, move it away or name another file";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    /// The version of the format. Its key identifies the file.
    coterie_registrations: u64,
    instances: Vec<SavedInstance>,
}

/// One registration in the file. The results of its checks are not saved.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedInstance {
    pub(super) id: String,
    pub(super) registration: Definition,
    /// Present while the instance is in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) drain_reason: Option<String>,
}

/// The result of the last attempt to write the file.
#[derive(Clone, Debug)]
pub(super) struct SaveProgress {
    /// The revision of the table that the attempt wrote.
    pub(super) revision: u64,
    pub(super) error: Option<String>,
    /// The number of failed attempts so far.
    pub(super) failures: u64,
}

/// A file of registrations that this process has read and locked.
#[derive(Debug)]
pub struct RegistrationsFile {
    path: PathBuf,
    instances: Vec<SavedInstance>,
    /// Each write replaces the file itself, so the lock is on `FILE.lock`.
    _lock: FileLock,
}

impl RegistrationsFile {
    /// Reads and locks the file. A missing or empty file has no registrations.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            let target = regular_target(path).map_err(|error| error.to_string())?;
            let target = target.ok_or("this is not a regular file")?;
            // Reading first leaves no lock file beside another program's file.
            read(path)?;
            let lock = lock(&target)?;
            Ok(RegistrationsFile { path: path.to_owned(), instances: read(path)?, _lock: lock })
        };
        open().map_err(|problem: String| Failure::usage(describe(path, problem)))
    }

    pub(super) fn take_instances(&mut self) -> Vec<SavedInstance> {
        std::mem::take(&mut self.instances)
    }

    /// Returns the text of an error about this file.
    pub(super) fn error(&self, problem: impl Display) -> String {
        describe(&self.path, problem)
    }

    /// Replaces the file, and returns when the disk has it. Fails if the file has become damaged or foreign.
    pub(super) fn write(&self, instances: Vec<SavedInstance>) -> Result<(), String> {
        if !regular_target(&self.path).is_ok_and(|target| target.is_some()) {
            return Err(self.error("this is no longer a regular file"));
        }
        read(&self.path).map_err(|problem| self.error(problem))?;
        let content = Content { coterie_registrations: FORMAT, instances };
        let text = serde_json::to_string_pretty(&content).map_err(|error| self.error(error))? + "\n";
        replace_file(&self.path, text.as_bytes(), Readers::Owner)
            .map_err(|error| self.error(format!("cannot write: {error}")))
    }
}

fn describe(path: &Path, problem: impl Display) -> String {
    format!("--registrations-file {}: {problem}", path.display())
}

fn lock(target: &Path) -> Result<FileLock, String> {
    let path = target.with_added_extension("lock");
    let opened = File::options().create(true).append(true).open(&path);
    let file = opened.map_err(|error| {
        format!("cannot create {}: {error}; the directory must exist and be writable", path.display())
    })?;
    match FileLock::take(file) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            Err("another peer uses this file; give each peer its own".to_owned())
        }
        Err(TryLockError::Error(error)) => Err(format!("cannot lock {}: {error}", path.display())),
    }
}

fn read(path: &Path) -> Result<Vec<SavedInstance>, String> {
    match read_text(path) {
        Ok(text) => parse(&text).map_err(|problem| format!("{problem}; {REMEDY}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read: {error}")),
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<SavedInstance>, String> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let json: Value =
        serde_json::from_str(text).map_err(|error| format!("the file is not valid JSON: {error}"))?;
    match json.get("coterie_registrations") {
        None => {
            return Err(
                "this is not a file of registrations, because it lacks the key \"coterie_registrations\""
                    .into(),
            );
        }
        Some(format) if format.is_u64() && *format != FORMAT => {
            return Err(format!("the file has format {format}, and this release reads only format {FORMAT}"));
        }
        Some(_) => {}
    }
    let content: Content =
        serde_json::from_str(text).map_err(|error| format!("the file is damaged: {error}"))?;
    let mut ids = BTreeSet::new();
    match content.instances.iter().find(|instance| !ids.insert(&instance.id)) {
        Some(repeated) => Err(format!("two instances have the ID {:?}", repeated.id)),
        None => Ok(content.instances),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of the first format. Every later release must read it.
    const SAVED: &str = r#"{
  "coterie_registrations": 1,
  "instances": [
    {
      "id": "web/é",
      "registration": {
        "service": "web",
        "port": 80,
        "checks": [
          {
            "id": "beat",
            "ttl": "1m 30s"
          }
        ]
      },
      "drain_reason": ""
    }
  ]
}
"#;

    #[test]
    fn file_is_read_as_editors_save_it_and_written_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let windows = format!("\u{feff}{}\r\n", SAVED.replace('\n', " \r\n").replace("  ", "\t"));
        for bytes in [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into_bytes()] {
            std::fs::write(&path, bytes).unwrap();
            let mut file = RegistrationsFile::open(&path).unwrap();
            let instances = file.take_instances();
            file.write(instances).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), SAVED);
        }
    }

    #[test]
    fn error_names_the_damage() {
        assert_eq!(parse(" \r\n"), Ok(Vec::new()));
        let twice = r#"{"id": "a", "registration": {"service": "a"}}"#;
        for (text, cause) in [
            (SAVED[..100].to_owned(), "not valid JSON: EOF while parsing"),
            (r#"{"services": []}"#.to_owned(), "not a file of registrations"),
            (SAVED.replace(": 1,", ": 2,"), "has format 2"),
            (SAVED.replace("\"port\"", "\"prot\""), "unknown field `prot`"),
            (SAVED.replace("1m 30s", "90"), "a duration with a unit, such as 250ms, 5s or 2m at line 1"),
            (format!(r#"{{"coterie_registrations": 1, "instances": [{twice}, {twice}]}}"#), "two instances"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
