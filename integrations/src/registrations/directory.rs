//! The directory of `--services-dir`: reads its files, and applies their edits.
//!
//! The peer polls the files and compares their content. That also notices a replaced symbolic link, which is how
//! Kubernetes updates a mounted ConfigMap.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::base::limits::{DEFINITION_BYTES_MAX, DEFINITION_FILES_MAX};
use coterie_common::health::warnings::{SAVED_REGISTRATION_CONFLICTS, SERVICES_DIR_NOT_APPLIED};
use coterie_common::net::platform::read_text;
use coterie_common::net::process::reloads;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::definition::Declarations;
use super::store::Registrations;

/// The time between two reads of the directory.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long changed files must stay the same before they count. An editor may empty or move a file while it saves.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// The number of requests for a reload that share one read.
const RELOADS_MAX: usize = 64;

/// A file of definitions.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DefinitionFile {
    pub(crate) path: PathBuf,
    pub(crate) is_hcl: bool,
    pub(crate) text: String,
}

/// The valid content of a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parsed {
    pub(crate) declarations: Declarations,
    /// A sentence for each part of the files that has no effect.
    pub(crate) notices: Vec<String>,
    /// Whether DNS omits degraded instances.
    pub(crate) only_passing: bool,
}

/// Parses the files of one directory. The flag allows script checks.
pub(crate) type Parser = fn(&[DefinitionFile], bool) -> Result<Parsed, String>;

/// A directory of service definitions that was valid when this process read it.
#[derive(Debug)]
pub struct ServicesDirectory {
    path: PathBuf,
    allows_scripts: bool,
    parser: Parser,
    listing: Listing,
    parsed: Parsed,
}

/// What one read of the directory has found.
#[derive(Clone, Debug, Default, PartialEq)]
struct Listing {
    /// Ordered by name.
    files: Vec<DefinitionFile>,
    /// The visible entries that are not definitions.
    skipped: Vec<PathBuf>,
}

impl ServicesDirectory {
    #[cfg_attr(
        not(feature = "consul"),
        expect(dead_code, reason = "the only parser is that of Consul's files")
    )]
    pub(crate) fn open(path: &Path, allows_scripts: bool, parser: Parser) -> Result<Self, String> {
        let listing = read(path)?;
        let parsed = parser(&listing.files, allows_scripts)?;
        Ok(ServicesDirectory { path: path.to_owned(), allows_scripts, parser, listing, parsed })
    }

    /// Returns the numbers of files, instances and checks, as a sentence.
    pub fn summary(&self) -> String {
        let all = &self.parsed.declarations;
        let instances = all.keys().filter(|id| !id.is_node()).count();
        let checks: usize = all.values().map(|it| it.definition.checks.len()).sum();
        let files = self.listing.files.len();
        format!("{} is valid (files: {files}, instances: {instances}, checks: {checks})", self.path.display())
    }

    /// Returns a sentence for each file and each setting that has no effect.
    pub fn notices(&self) -> impl Iterator<Item = String> {
        let skipped = self.listing.skipped.iter().map(|path| skipped_notice(path));
        skipped.chain(self.parsed.notices.iter().cloned())
    }

    pub(super) fn declarations(&self) -> &Declarations {
        &self.parsed.declarations
    }

    /// Applies the settings to `store` at once, and each later edit from a task.
    pub(super) fn start(self, store: Registrations) {
        let (sender, requests) = mpsc::channel(RELOADS_MAX);
        store.0.reloads.get_or_init(|| sender);
        store.0.only_passing.store(self.parsed.only_passing, Ordering::Relaxed);
        tokio::spawn(self.follow(store, requests));
    }

    /// Applies each edit to `store`, which has the present declarations. Keeps a health warning while that fails.
    async fn follow(
        self,
        store: Registrations,
        mut requests: mpsc::Receiver<oneshot::Sender<Option<String>>>,
    ) {
        self.notices().for_each(|notice| tracing::warn!("{notice}"));
        let ServicesDirectory { path, allows_scripts, parser, listing, parsed } = self;
        let mut applied = listing.files.clone();
        let mut edit = Ok(Edit { files: applied.clone(), parsed, emptied: None });
        let (mut known, mut warning, mut replies) =
            (Ok(listing.files), None, Vec::<oneshot::Sender<_>>::new());
        let (mut reloads, mut skipped, mut deferred) = (reloads(), listing.skipped, None);
        loop {
            replies.drain(..).for_each(|reply| drop(reply.send(warning.clone())));
            if deferred.is_some() || !store.table().deferred.is_empty() {
                deferred = store.edit(|table, now| table.restore_deferred(now, wall()));
                store.0.host.set_warning((&SAVED_REGISTRATION_CONFLICTS).into(), deferred.clone()).await;
            }
            tokio::select! {
                _ = timeout(POLL_INTERVAL, reloads.changed()) => {}
                _ = requests.recv_many(&mut replies, RELOADS_MAX) => {}
            }
            let mut found = read_files(&path, &mut skipped).await;
            let is_edited = found != known;
            while found != known {
                sleep(SETTLE_TIME).await;
                known = std::mem::replace(&mut found, read_files(&path, &mut skipped).await);
            }
            if is_edited {
                let applied = applied.clone();
                let parsing =
                    spawn_blocking(move || Edit::parse(found?, &applied, |it| parser(it, allows_scripts)))
                        .await;
                edit = parsing.unwrap_or_else(|error| Err(error.to_string()));
                edit.iter().flat_map(|it| &it.parsed.notices).for_each(|notice| tracing::warn!("{notice}"));
            } else if warning.is_none() {
                continue;
            }
            // A valid directory can conflict with a registration, which may be gone by the next attempt.
            let error = match &edit {
                Ok(Edit { files, parsed, emptied }) => {
                    store.edit(|table, now| table.declare(now, &parsed.declarations)).err().or_else(|| {
                        applied.clone_from(files);
                        store.0.only_passing.store(parsed.only_passing, Ordering::Relaxed);
                        emptied.clone()
                    })
                }
                Err(error) => Some(error.clone()),
            };
            if error != warning {
                error
                    .iter()
                    .for_each(|error| tracing::warn!("{error}; the previous definitions stay in use"));
                warning.clone_from(&error);
                store.0.host.set_warning((&SERVICES_DIR_NOT_APPLIED).into(), error).await;
            }
        }
    }
}

/// The valid files of a running peer.
struct Edit {
    files: Vec<DefinitionFile>,
    parsed: Parsed,
    /// The warning about a file that keeps its last text.
    emptied: Option<String>,
}

impl Edit {
    /// Parses `files`. An empty one keeps its text in `applied`, because the program that generates it may have failed.
    fn parse(
        mut files: Vec<DefinitionFile>,
        applied: &[DefinitionFile],
        parser: impl Fn(&[DefinitionFile]) -> Result<Parsed, String>,
    ) -> Result<Self, String> {
        let mut emptied = None;
        for file in files.iter_mut().filter(|it| it.text.trim().is_empty()) {
            if let Some(last) = applied.iter().find(|it| it.path == file.path && !it.text.trim().is_empty()) {
                file.text.clone_from(&last.text);
                emptied = Some(format!(
                    "{}:1: the file is empty; delete it, or write a definition",
                    file.path.display()
                ));
            }
        }
        // An error may name a line of the text that the file no longer has.
        let parsed = parser(&files)
            .map_err(|error| emptied.iter().fold(error, |error, it| format!("{error}; {it}")))?;
        Ok(Edit { files, parsed, emptied })
    }
}

/// Reads the directory on another thread, because a slow disk must not delay the peer.
///
/// Warns of each entry that it skips and that is not yet in `skipped`.
async fn read_files(path: &Path, skipped: &mut Vec<PathBuf>) -> Result<Vec<DefinitionFile>, String> {
    let path = path.to_owned();
    let listing = spawn_blocking(move || read(&path)).await.map_err(|error| error.to_string())??;
    let new = listing.skipped.iter().filter(|path| skipped.binary_search(path).is_err());
    new.for_each(|path| tracing::warn!("{}", skipped_notice(path)));
    *skipped = listing.skipped;
    Ok(listing.files)
}

fn skipped_notice(path: &Path) -> String {
    format!("{}: ignored, because it is not a .json or .hcl file", path.display())
}

fn read(directory: &Path) -> Result<Listing, String> {
    let failure = |path: &Path, cause: &dyn Display| format!("{}: {cause}", path.display());
    let paths = directory.read_dir().and_then(|entries| entries.map(|it| Ok(it?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|error| failure(directory, &format_args!("cannot read the directory: {error}")))?;
    // Editors, version control and Kubernetes keep their own files under names that start with a dot.
    paths.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    paths.sort();
    let (mut listing, mut bytes) = (Listing::default(), 0);
    for path in paths {
        let has = |extension| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(extension));
        // Reading a pipe could block. A broken link is an error, because skipping it would remove its services.
        if !(has("json") || has("hcl")) || path.metadata().is_ok_and(|it| !it.is_file()) {
            listing.skipped.push(path);
            continue;
        }
        let text = read_text(&path).map_err(|error| failure(&path, &error))?;
        bytes += text.len();
        if bytes > DEFINITION_BYTES_MAX || listing.files.len() == DEFINITION_FILES_MAX {
            let limit = format!("{DEFINITION_FILES_MAX} files or {} MiB", DEFINITION_BYTES_MAX >> 20);
            return Err(failure(&path, &format_args!("with this file, the directory exceeds {limit}")));
        }
        listing.files.push(DefinitionFile { is_hcl: has("hcl"), path, text });
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_json_and_hcl_files_count() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["b.HCL", "a.json", ".#a.json", "a.json~", "c.yaml"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        std::fs::create_dir(directory.path().join("old.json")).unwrap();
        let Listing { files, skipped } = read(directory.path()).unwrap();
        let paths = |names: &[&str]| Vec::from_iter(names.iter().map(|name| directory.path().join(name)));
        assert_eq!(Vec::from_iter(files.into_iter().map(|it| it.path)), paths(&["a.json", "b.HCL"]));
        assert_eq!(skipped, paths(&["a.json~", "c.yaml", "old.json"]));
    }

    #[test]
    fn number_and_size_of_the_files_are_limited() {
        for (count, bytes) in [(DEFINITION_FILES_MAX, 0), (1, DEFINITION_BYTES_MAX)] {
            let directory = tempfile::tempdir().unwrap();
            for number in 0..count {
                std::fs::write(directory.path().join(format!("{number}.hcl")), " ".repeat(bytes)).unwrap();
            }
            assert_eq!(read(directory.path()).unwrap().files.len(), count);
            std::fs::write(directory.path().join("z.hcl"), " ").unwrap();
            let error = read(directory.path()).unwrap_err();
            assert!(
                error.ends_with("z.hcl: with this file, the directory exceeds 1024 files or 1 MiB"),
                "{error}"
            );
        }
    }
}
