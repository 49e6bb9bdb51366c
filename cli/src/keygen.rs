//! `coterie keygen`: generates seed keys. A seed list with keys makes its cluster secure.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use coterie_common::identity::seed_list::set_keys;
use coterie_common::net::key_file::{SEED_KEY_FILE, generate_key, key_file_of, rotate_key};
use coterie_common::net::options::find_seed_list;
use coterie_common::net::platform::{Readers, replace_file};
use coterie_common::net::seed_source::read_bounded;
use coterie_common::net::{Failure, diagnostics};

use crate::seed_client::print;
use crate::token::first::create_first;

/// Generates a key for each listed seed that has none. Writes the private key beside the list, and the public key into
/// the list. Everything else in the list stays. A list that had no keys also gets a join token beside it.
///
/// If `rotated` names a seed, rotates that seed's key. If `to` is given, writes the keys and a copy of the list to that
/// directory and leaves the original unchanged.
pub fn keygen(list: Option<&Path>, rotated: Option<&str>, to: Option<&Path>) -> Result<(), Failure> {
    // Without a rotation, the command could make a running cluster's list secure by surprise.
    let usual = || crate::config_directory::seed_lists().find(|_| rotated.is_some());
    let listed = find_seed_list(list).or_else(|failure| usual().ok_or(failure))?;
    let file = match (to, listed.file_name()) {
        (Some(to), Some(name)) => to.join(name),
        (Some(_) | None, _) => listed.clone(),
    };
    let named = |reason: String| Failure::usage(format!("{}: {reason}", file.display()));
    let source = if file.exists() { &file } else { &listed };
    let old = read_bounded(source).map_err(|e| Failure::usage(format!("{}: {e}", source.display())))?;
    let mut keys = BTreeMap::new();
    // This rejects an unsuitable list before any key file changes.
    let (_, list) = set_keys(source, &old, &keys).map_err(Failure::usage)?;
    if let Some(name) = rotated
        && !list.seeds.iter().any(|seed| seed.key.is_some() && seed.to_string() == name)
    {
        return Err(named(format!("cannot rotate the key of {name}: that seed is not listed with a key")));
    }
    if !file.exists() {
        to.map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&file, &old))
            .map_err(|e| named(e.to_string()))?;
    }
    for seed in &list.seeds {
        let key_path = file.with_file_name(key_file_of(SEED_KEY_FILE, &seed.host, seed.port));
        let (key, advice) = match seed.key {
            Some(_) if rotated == Some(&seed.to_string()) => (
                rotate_key(&key_path)?,
                format!("new private key, signed with the old one; restart {seed} to use it"),
            ),
            Some(_) => continue,
            None => {
                (generate_key(&key_path)?, format!("private key of {seed}; copy it to that seed's host only"))
            }
        };
        print(&format!("{}: {advice}", key_path.display()))?;
        keys.insert(seed.to_string(), key);
    }
    // The token is written before the list, so that a second run completes an interrupted one.
    if let Some(first) = list.seeds.first().filter(|_| !list.is_secure()) {
        let signer = file.with_file_name(key_file_of(SEED_KEY_FILE, &first.host, first.port));
        print(&create_first(&signer, &keys.values().copied().collect::<Vec<_>>())?)?;
    }
    if !keys.is_empty() {
        let (new, _) = set_keys(&file, &old, &keys).map_err(Failure::usage)?;
        replace_file(&file, &new, Readers::All).map_err(|e| named(e.to_string()))?;
    }
    if let Some(name) = rotated {
        diagnostics::print_line(&format!(
            "once {name} restarts, the tokens that its old key signed admit no new addresses and allow no reads; \
             `coterie tokens` shows them as no-signer"
        ));
    }
    // A rotation updates only one host's list, so the keys that this list already had may be outdated.
    let advice = if rotated.is_some() {
        "after the restart, copy only the changed line into the other nodes' lists, or give them the output of \
         `coterie status --format seed-list`"
    } else if keys.is_empty() {
        "no key was added"
    } else if keys.len() < list.seeds.len() {
        "copy it to each new seed, and only the changed lines into the other nodes' lists"
    } else {
        "copy it to every node"
    };
    print(&format!("{}: seed list with the public keys; {advice}", file.display())).map(drop)
}
