//! Consistent hashing. Members with the same epoch compute the same ring, and a death moves only the dead member's
//! keys.

use std::collections::BTreeMap;

use coterie::{Address, View};
use sha2::{Digest, Sha256};

/// Virtual nodes per member. More of them spread the keys more evenly.
const PLACES: usize = 64;

struct Ring(BTreeMap<[u8; 32], Address>);

impl Ring {
    fn of(view: &View) -> Self {
        let places =
            |member: Address| (0..PLACES).map(move |place| (hash(&format!("{member} {place}")), member));
        Ring(view.members().flat_map(|member| places(member.id.address)).collect())
    }

    /// Returns the owner of `key`: the next member on the ring, wrapping around at the end.
    fn keeper(&self, key: &str) -> Option<Address> {
        self.0.range(hash(key)..).chain(&self.0).next().map(|(_, member)| *member)
    }
}

fn hash(text: &str) -> [u8; 32] {
    Sha256::digest(text).into()
}

#[tokio::main]
async fn main() -> Result<(), coterie::Error> {
    let keys = ["apple", "pear", "plum", "cherry", "quince", "fig", "grape", "lemon"];
    let member = coterie::join("127.0.0.1:0").await?;
    let mut changes = member.changes();
    let mut view = member.view();
    let mut before = Ring(BTreeMap::new());
    loop {
        let ring = Ring::of(&view);
        let moved = keys.into_iter().filter(|key| ring.keeper(key) != before.keeper(key));
        let moves = moved.filter_map(|key| ring.keeper(key).map(|keeper| format!(" {key} to {keeper}")));
        println!("epoch {}:{}", view.epoch, moves.collect::<String>());
        before = ring;
        let Some(change) = changes.next().await else { return Ok(()) };
        view = change.view;
    }
}
