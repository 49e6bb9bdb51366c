//! Finds and loads the seed list for the programs and the library.

use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::identity::seed_list::SeedList;
use crate::net::Failure;

/// The default file names of the seed list, in order of preference.
const SEED_LISTS: [&str; 3] = ["config.csv", "config.txt", "config.json"];

/// The maximum size of a seed list, in bytes. It stops a wrong path, such as that of a device, from filling the memory.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where a seed list comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SeedSource {
    /// A file in any format of [`SeedList::parse`].
    File(PathBuf),
    /// Entries in the format of [`SeedList::parse_inline`].
    Inline {
        /// The flag or variable that gave the entries.
        origin: &'static str,
        /// The entries.
        text: String,
    },
}

impl SeedSource {
    /// Returns the file `config`, or else the entries `seeds`, or else the first default file that exists.
    pub fn find(config: Option<&Path>, seeds: &[String]) -> Result<Self, Failure> {
        if config.is_none() && !seeds.is_empty() {
            return Ok(SeedSource::Inline { origin: "--seeds", text: seeds.join(",") });
        }
        let hint = |failure| Failure::usage(format!("{failure}, or pass --seeds HOST:PORT,..."));
        find_seed_list(config).map(SeedSource::File).map_err(hint)
    }

    /// Returns the file, unless the seeds are given inline.
    pub fn file(&self) -> Option<&Path> {
        match self {
            SeedSource::File(file) => Some(file),
            SeedSource::Inline { .. } => None,
        }
    }

    /// Reads the list, and logs its warnings.
    pub fn load(&self) -> Result<SeedList, Failure> {
        let list = match self {
            SeedSource::File(file) => {
                let bytes = read_bounded(file).map_err(|e| Failure::usage(format!("{self}: {e}")))?;
                SeedList::parse_bytes(file, &bytes)
            }
            SeedSource::Inline { origin, text } => SeedList::parse_inline(origin, text),
        };
        let list = list.map_err(Failure::usage)?;
        list.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(list)
    }
}

impl fmt::Display for SeedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SeedSource::File(file) => file.display().fmt(f),
            SeedSource::Inline { origin, .. } => f.write_str(origin),
        }
    }
}

/// Reads the bytes of a seed list, and fails if they exceed the size limit.
pub fn read_bounded(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("is larger than {} MiB; check the path", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Returns `requested`, or else the first default seed list that exists.
pub fn find_seed_list(requested: Option<&Path>) -> Result<PathBuf, Failure> {
    if let Some(requested) = requested {
        return Ok(requested.to_owned());
    }
    let found = SEED_LISTS.iter().map(PathBuf::from).find(|file| file.exists());
    let names = SEED_LISTS.join(", ");
    found.ok_or_else(|| Failure::usage(format!("no seed list: pass --config FILE, or create one of {names}")))
}
