//! Finds ports for a cluster that runs on one machine.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use rand::RngExt;

use super::tcp;
use crate::clock::entropy;
use crate::{Address, SeededRng};

/// The ports to choose from. They are below the ephemeral range, so an outbound connection cannot take a node's port
/// before the node listens.
pub const LISTENING: Range<u16> = 10_000..32_000;

/// Returns `count` addresses on `ip` whose ports are free now. It binds all of them at once, so they are distinct.
pub fn free(ip: IpAddr, count: usize) -> io::Result<Vec<Address>> {
    let mut rng = SeededRng::new(entropy());
    let tries = (0..count * 4 + 100).map(|_| Address::new(ip, rng.random_range(LISTENING)));
    let held =
        tries.filter_map(|address| tcp::bind(address.socket()).ok().map(|listener| (address, listener)));
    let held: Vec<_> = held.take(count).collect();
    if held.len() < count {
        return Err(io::Error::other(format!("cannot find {count} free ports in {LISTENING:?} on {ip}")));
    }
    Ok(held.into_iter().map(|(address, _)| address).collect())
}
