//! `coterie keygen`: generates seed keys. A seed list with keys makes its cluster secure.

use std::path::Path;

use coterie_common::net::Failure;
use coterie_common::net::key_file::{SEED_KEY_FILE, exchange_key, key_file_of, make_key};
use coterie_common::net::options::find_seed_list;
use coterie_common::seed_list::SeedList;

use crate::ask::print;

/// Generates a key for each listed seed that has none. Writes the private key beside the list, and the public key into
/// the list's third column.
///
/// If `rotated` names a seed, rotates that seed's key. If `to` is given, writes the keys and a copy of the list to that
/// directory and leaves the original unchanged.
pub fn keygen(list: Option<&Path>, exchanged: Option<&str>, to: Option<&Path>) -> Result<(), Failure> {
    let listed = find_seed_list(list)?;
    let file = match (to, listed.file_name()) {
        (Some(to), Some(name)) => to.join(name),
        (Some(_) | None, _) => listed.clone(),
    };
    let named = |why: String| Failure::usage(format!("{}: {why}", file.display()));
    if !file.exists() {
        std::fs::copy(&listed, &file).map_err(|e| named(e.to_string()))?;
    }
    let text = std::fs::read_to_string(&file).map_err(|e| named(e.to_string()))?;
    SeedList::parse_unfinished(&file, &text).map_err(Failure::usage)?;
    let no_room = || named("this format cannot hold keys; write one `ip,port` line per seed".to_owned());
    let mut lines = Vec::new();
    let mut is_exchanged = exchanged.is_none();
    for line in text.lines() {
        let (seed, remark) = line.split_once('#').unwrap_or((line, ""));
        if seed.trim().is_empty() {
            lines.push(line.to_owned());
            continue;
        }
        let parsed = SeedList::parse_unfinished(&file, seed).map_err(|_| no_room())?;
        let seed = match <[_; 1]>::try_from(parsed.seeds) {
            Ok([listed]) if seed.contains(',') && !seed.contains('{') => listed,
            Ok(_) | Err(_) => return Err(no_room()),
        };
        let remark = if remark.is_empty() { String::new() } else { format!("  #{remark}") };
        let place = file.with_file_name(key_file_of(SEED_KEY_FILE, &seed.host, seed.port));
        let key = match seed.key {
            Some(_) if exchanged == Some(&seed.to_string()) => {
                is_exchanged = true;
                let key = exchange_key(&place)?;
                print(&format!(
                    "{}: new private key, signed with the old one; restart {seed} to use it",
                    place.display()
                ))?;
                key
            }
            Some(key) => key,
            None => {
                let key = make_key(&place)?;
                print(&format!(
                    "{}: private key of {seed}; copy it to that seed's host only",
                    place.display()
                ))?;
                key
            }
        };
        lines.push(format!("{},{},{key}{remark}", seed.host, seed.port));
    }
    if let (false, Some(seed)) = (is_exchanged, exchanged) {
        return Err(named(format!("cannot rotate the key of {seed}: that seed is not listed with a key")));
    }
    let new = file.with_extension("new");
    let written = std::fs::write(&new, lines.join("\n") + "\n").and_then(|()| std::fs::rename(&new, &file));
    written.map_err(|e| named(e.to_string()))?;
    print(&format!("{}: seed list with the public keys; copy it to every node", file.display())).map(drop)
}
