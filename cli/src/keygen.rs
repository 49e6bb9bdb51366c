//! `coterie keygen`: generates seed keys. A seed list with keys makes its cluster secure.

use std::path::Path;

use coterie_common::net::Failure;
use coterie_common::net::key_file::{SEED_KEY_FILE, generate_key, key_file_of, rotate_key};
use coterie_common::net::options::find_seed_list;
use coterie_common::seed_list::SeedList;

use crate::seed_client::print;

/// Generates a key for each listed seed that has none. Writes the private key beside the list, and the public key into
/// the list's third column.
///
/// If `rotated` names a seed, rotates that seed's key. If `to` is given, writes the keys and a copy of the list to that
/// directory and leaves the original unchanged.
pub fn keygen(list: Option<&Path>, rotated: Option<&str>, to: Option<&Path>) -> Result<(), Failure> {
    let listed = find_seed_list(list)?;
    let file = match (to, listed.file_name()) {
        (Some(to), Some(name)) => to.join(name),
        (Some(_) | None, _) => listed.clone(),
    };
    let named = |reason: String| Failure::usage(format!("{}: {reason}", file.display()));
    if !file.exists() {
        std::fs::copy(&listed, &file).map_err(|e| named(e.to_string()))?;
    }
    let text = std::fs::read_to_string(&file).map_err(|e| named(e.to_string()))?;
    SeedList::parse_partial_keys(&file, &text).map_err(Failure::usage)?;
    let unsupported_format =
        || named("this format cannot hold keys; write one `ip,port` line per seed".to_owned());
    let mut lines = Vec::new();
    let mut is_rotated = rotated.is_none();
    for line in text.lines() {
        let (seed, comment) = line.split_once('#').unwrap_or((line, ""));
        if seed.trim().is_empty() {
            lines.push(line.to_owned());
            continue;
        }
        let parsed = SeedList::parse_partial_keys(&file, seed).map_err(|_| unsupported_format())?;
        let seed = match <[_; 1]>::try_from(parsed.seeds) {
            Ok([listed]) if seed.contains(',') && !seed.contains('{') => listed,
            Ok(_) | Err(_) => return Err(unsupported_format()),
        };
        let comment = if comment.is_empty() { String::new() } else { format!("  #{comment}") };
        let key_path = file.with_file_name(key_file_of(SEED_KEY_FILE, &seed.host, seed.port));
        let key = match seed.key {
            Some(_) if rotated == Some(&seed.to_string()) => {
                is_rotated = true;
                let key = rotate_key(&key_path)?;
                print(&format!(
                    "{}: new private key, signed with the old one; restart {seed} to use it",
                    key_path.display()
                ))?;
                key
            }
            Some(key) => key,
            None => {
                let key = generate_key(&key_path)?;
                print(&format!(
                    "{}: private key of {seed}; copy it to that seed's host only",
                    key_path.display()
                ))?;
                key
            }
        };
        lines.push(format!("{},{},{key}{comment}", seed.host, seed.port));
    }
    if let (false, Some(seed)) = (is_rotated, rotated) {
        return Err(named(format!("cannot rotate the key of {seed}: that seed is not listed with a key")));
    }
    let new = file.with_extension("new");
    let written = std::fs::write(&new, lines.join("\n") + "\n").and_then(|()| std::fs::rename(&new, &file));
    written.map_err(|e| named(e.to_string()))?;
    print(&format!("{}: seed list with the public keys; copy it to every node", file.display())).map(drop)
}
