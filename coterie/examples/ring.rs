//! Consistent hashing. Members with the same epoch compute the same ring, and a death moves only the dead member's
//! keys.

use std::collections::BTreeMap;

use coterie::{Address, View};
use sha2::{Digest, Sha256};

/// Virtual nodes per member. More of them spread the keys more evenly.
const VIRTUAL_NODES: usize = 64;

struct Ring(BTreeMap<[u8; 32], Address>);

impl Ring {
    fn from_view(view: &View) -> Self {
        let points = |member: Address| {
            (0..VIRTUAL_NODES).map(move |index| (hash(&format!("{member} {index}")), member))
        };
        Ring(view.members().flat_map(|member| points(member.id.address)).collect())
    }

    /// Returns the owner of `key`: the next member on the ring, wrapping around at the end.
    fn owner(&self, key: &str) -> Option<Address> {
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
        let ring = Ring::from_view(&view);
        let moved = keys.into_iter().filter(|key| ring.owner(key) != before.owner(key));
        let moves = moved.filter_map(|key| ring.owner(key).map(|owner| format!(" {key} to {owner}")));
        println!("epoch {}:{}", view.epoch, moves.collect::<String>());
        before = ring;
        let Some(change) = changes.next().await else { return Ok(()) };
        view = change.view;
    }
}
