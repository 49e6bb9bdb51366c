//! The entry point through which `testing/fuzz` reaches the parser of backups. It is not a stable API.

use coterie_common::wire::codec::to_bytes;
use coterie_common::{Timestamp, Version};
use coterie_seed::core::Registry;

use super::describe;
use super::file::{FORMAT, Origin, decode, seal};

/// Parses `input` as a whole backup, as its body and as its snapshot. The last two get a valid checksum.
pub fn parse(input: &[u8]) -> impl Iterator<Item = Registry> {
    let origin = Origin {
        saved_at: Timestamp::default(),
        seed: String::new(),
        is_stale: false,
        version: Version::OLDEST,
    };
    let files = [input.to_vec(), seal(FORMAT, input), seal(FORMAT, &to_bytes(&(origin, input)))];
    files.into_iter().filter_map(|file| decode(&file).ok()).map(|backup| {
        describe(&backup, "-".as_ref(), "is intact");
        backup.registry
    })
}
