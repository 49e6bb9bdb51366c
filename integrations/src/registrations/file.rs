//! The file in which a peer keeps its registrations and its drain.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::TryLockError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use coterie_common::net::Failure;
use coterie_common::net::platform::{
    FileLock, PRIVATE_MODE, Readers, limit_mode, open_private, read_text, regular_target, replace_file,
};
use coterie_common::{ConsulFields, Health, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::definition::{CheckDefinition, Definition};
use super::id::RegistrationId::{self, Node};

/// The versions of the format. Each adds fields to the one before it. The peer reads all of them, and writes the latest.
const FIRST_FORMAT: u64 = 1;
const LATEST_FORMAT: u64 = 3;

/// The maximum number of edited files that the peer keeps.
const EDITED_COPIES_MAX: u32 = 100;

/// The advice for a file that the peer cannot use.
const REMEDY: &str = "the peer does not overwrite it, so repair it, move it away or name another file";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    /// The version of the format. Its key identifies the file.
    coterie_registrations: u64,
    instances: Vec<SavedInstance>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node: Option<SavedNode>,
}

impl Content {
    fn of(mut instances: Vec<SavedInstance>) -> Self {
        let node = instances.extract_if(.., |it| it.id.is_node()).next();
        let node = node.map(|it| SavedNode {
            checks: it.registration.checks,
            drain_reason: it.drain_reason,
            drain_resigns: it.drain_resigns,
            reports: it.reports,
        });
        let node =
            node.filter(|it| !it.checks.is_empty() || it.drain_reason.is_some() || !it.reports.is_empty());
        Content { coterie_registrations: LATEST_FORMAT, instances, node }
    }

    /// Returns the registrations. That of the node comes first, so that no instance is published without its checks.
    fn into_registrations(self) -> Vec<SavedInstance> {
        let node =
            self.node.map(|SavedNode { checks, drain_reason, drain_resigns, reports }| SavedInstance {
                id: Node,
                registration: Definition { checks, ..Definition::default() },
                drain_reason,
                drain_resigns,
                reports,
                ..SavedInstance::default()
            });
        node.into_iter().chain(self.instances).collect()
    }
}

/// The checks and the drain of the whole node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SavedNode {
    checks: Vec<CheckDefinition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_reason: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    drain_resigns: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reports: BTreeMap<String, SavedReport>,
}

/// The last report of a TTL check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedReport {
    pub(super) health: Health,
    pub(super) output: String,
    pub(super) expires_at: Timestamp,
}

/// One registration in the file. The results of its probes are not saved.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedInstance {
    pub(super) id: RegistrationId,
    pub(super) registration: Definition,
    /// The fields of the registration that only Consul's API sets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) consul: Option<Arc<ConsulFields>>,
    /// Whether `--services-dir` defines the instance. The entry then has only what requests have added.
    #[serde(default, rename = "from_directory", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_declared: bool,
    /// Present while the instance is in maintenance mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) drain_reason: Option<String>,
    /// Whether the drain also pauses the campaigns. Only the node's can.
    #[serde(skip)]
    pub(super) drain_resigns: bool,
    /// The reports that came through Consul's port, by the ID of their check.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) reports: BTreeMap<String, SavedReport>,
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
    /// The text that this process last read or wrote.
    known: Mutex<String>,
    /// Each write replaces the file itself, so the lock is on `FILE.lock`. It is `None` if the peer only reads the file.
    lock: Option<FileLock>,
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
            limit_mode(&target, PRIVATE_MODE);
            let (text, instances) = read(path)?;
            Ok(RegistrationsFile {
                path: path.to_owned(),
                instances,
                known: Mutex::new(text),
                lock: Some(lock),
            })
        };
        open().map_err(|problem: String| Failure::usage(describe(path, problem)))
    }

    /// Reads a file in a directory that the peer cannot write.
    pub fn read_only(path: &Path) -> Result<Self, Failure> {
        let (text, instances) = read(path).map_err(|problem| Failure::usage(describe(path, problem)))?;
        Ok(RegistrationsFile { path: path.to_owned(), instances, known: Mutex::new(text), lock: None })
    }

    pub(super) fn is_writable(&self) -> bool {
        self.lock.is_some()
    }

    /// Makes the TTL checks start without their saved reports.
    pub fn discard_reports(&mut self) {
        self.instances.iter_mut().for_each(|instance| instance.reports.clear());
    }

    pub(super) fn take_instances(&mut self) -> Vec<SavedInstance> {
        std::mem::take(&mut self.instances)
    }

    /// Returns the text of an error about this file.
    pub(super) fn error(&self, problem: impl Display) -> String {
        describe(&self.path, problem)
    }

    /// Replaces the file, and returns when the disk has it. Fails if the file has become damaged or foreign.
    ///
    /// If another program has edited the file, this first copies it and passes the copy's path to `on_edit`.
    pub(super) fn write(
        &self,
        instances: Vec<SavedInstance>,
        on_edit: impl FnOnce(PathBuf),
    ) -> Result<(), String> {
        if !regular_target(&self.path).is_ok_and(|target| target.is_some()) {
            return Err(self.error("this is no longer a regular file"));
        }
        let (found, _) = read(&self.path).map_err(|problem| self.error(problem))?;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if found != *known && !found.trim().is_empty() && parse(&found) != parse(&known) {
            on_edit(self.keep_edited(&found)?);
            *known = found;
        }
        let text =
            serde_json::to_string_pretty(&Content::of(instances)).map_err(|error| self.error(error))? + "\n";
        replace_file(&self.path, text.as_bytes(), Readers::Owner)
            .map_err(|error| self.error(format!("cannot write: {error}")))?;
        *known = text;
        Ok(())
    }

    /// Returns whether the file is gone, although this process has read or written it. This blocks.
    pub(super) fn is_lost(&self) -> bool {
        let was_there = !self.known.lock().unwrap_or_else(PoisonError::into_inner).is_empty();
        was_there && !self.path.is_file()
    }

    /// Returns the paths that the copies of edited files can have.
    pub(super) fn copy_paths(&self) -> impl Iterator<Item = PathBuf> {
        (1..=EDITED_COPIES_MAX).map(|number| self.path.with_added_extension(format!("edited-{number}")))
    }

    fn keep_edited(&self, text: &str) -> Result<PathBuf, String> {
        let full = || {
            self.error(format!(
                "the file was edited, and {EDITED_COPIES_MAX} edited copies exist; delete them"
            ))
        };
        let copy = self.copy_paths().find(|copy| !copy.exists()).ok_or_else(full)?;
        replace_file(&copy, text.as_bytes(), Readers::Owner)
            .map_err(|error| self.error(format!("the file was edited, and cannot be copied: {error}")))?;
        Ok(copy)
    }
}

fn describe(path: &Path, problem: impl Display) -> String {
    format!("--registrations-file {}: {problem}", path.display())
}

fn lock(target: &Path) -> Result<FileLock, String> {
    let path = target.with_added_extension("lock");
    let file = open_private(&path).map_err(|error| {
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

/// Returns the file's text and its registrations.
fn read(path: &Path) -> Result<(String, Vec<SavedInstance>), String> {
    match read_text(path) {
        Ok(text) => parse(&text).map(|saved| (text, saved)).map_err(|problem| format!("{problem}; {REMEDY}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Default::default()),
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
        Some(format) if format.as_u64().is_some_and(|it| !(FIRST_FORMAT..=LATEST_FORMAT).contains(&it)) => {
            return Err(format!(
                "the file has format {format}, and this release reads formats up to {LATEST_FORMAT}"
            ));
        }
        Some(_) => {}
    }
    let content: Content =
        serde_json::from_str(text).map_err(|error| format!("the file is damaged: {error}"))?;
    let mut ids = BTreeSet::new();
    match content.instances.iter().find(|instance| !ids.insert(&instance.id)) {
        Some(repeated) => Err(format!("two instances have the ID {:?}", repeated.id.as_str())),
        None if content.instances.iter().any(|it| it.id.as_str().is_empty()) => {
            Err("an instance has an empty ID".to_owned())
        }
        None => Ok(content.into_registrations()),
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

    /// Returns `saved`, a file of `format`, as the peer writes it.
    fn in_latest_format(saved: &str, format: u64) -> String {
        let key = |format| format!("\"coterie_registrations\": {format},");
        assert!(saved.contains(&key(format)), "{saved}");
        saved.replace(&key(format), &key(LATEST_FORMAT))
    }

    #[test]
    fn file_is_read_as_editors_save_it_and_written_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let windows = format!("\u{feff}{}\r\n", SAVED.replace('\n', " \r\n").replace("  ", "\t"));
        for bytes in [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into_bytes()] {
            std::fs::write(&path, bytes).unwrap();
            let mut file = RegistrationsFile::open(&path).unwrap();
            let instances = file.take_instances();
            file.write(instances, |_| panic!("the file was not edited")).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), in_latest_format(SAVED, 1));
        }
    }

    fn assert_read_and_written_back(saved: &str, format: u64) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, saved).unwrap();
        let mut file = RegistrationsFile::open(&path).unwrap();
        let instances = file.take_instances();
        for (instances, is_whole) in [(Vec::new(), false), (instances, true)] {
            file.write(instances, |_| panic!("the file was not edited")).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap() == in_latest_format(saved, format), is_whole);
        }
    }

    /// A peer wrote this file, which has every field that the second format adds. Every later release must read it.
    #[test]
    fn second_format_is_read_and_written_back() {
        assert_read_and_written_back(include_str!("format-2.json"), 2);
    }

    /// A peer wrote this file after `coterie drain --host`.
    #[test]
    fn third_format_is_read_and_written_back() {
        assert_read_and_written_back(include_str!("format-3.json"), 3);
    }

    #[test]
    fn each_edit_is_copied_before_it_is_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let file = RegistrationsFile::open(&path).unwrap();
        let mut copies = Vec::new();
        let edits = [SAVED.to_owned(), SAVED.replace("80", "81")];
        for edit in &edits {
            std::fs::write(&path, edit).unwrap();
            (0..2).for_each(|_| file.write(Vec::new(), |copy| copies.push(copy)).unwrap());
        }
        assert_eq!(copies, ["file.edited-1", "file.edited-2"].map(|name| directory.path().join(name)));
        assert_eq!(Vec::from_iter(copies.iter().map(|copy| std::fs::read_to_string(copy).unwrap())), edits);
    }

    #[test]
    fn error_names_the_damage() {
        assert_eq!(parse(" \r\n"), Ok(Vec::new()));
        let twice = r#"{"id": "a", "registration": {"service": "a"}}"#;
        for (text, cause) in [
            (SAVED[..100].to_owned(), "not valid JSON: EOF while parsing"),
            (r#"{"services": []}"#.to_owned(), "not a file of registrations"),
            (SAVED.replace(": 1,", ": 4,"), "has format 4"),
            (SAVED.replace("web/é", ""), "an empty ID"),
            (SAVED.replace("\"port\"", "\"prot\""), "unknown field `prot`"),
            (SAVED.replace("1m 30s", "90"), "a duration with a unit, such as 250ms, 5s or 2m at line 1"),
            (format!(r#"{{"coterie_registrations": 1, "instances": [{twice}, {twice}]}}"#), "two instances"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
