//! Ports for a whole cluster on one machine.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use rand::RngExt;

use super::tcp;
use crate::clock::entropy;
use crate::{Address, Chance};

/// Below those that systems take for connections that are dialled: of hundreds of nodes that dial each other some would
/// find their own port taken before they listen on it.
pub const LISTENING: Range<u16> = 10_000..32_000;

/// So many ports that are free now, and that no dialled connection takes: held all at once, so that they differ.
pub fn free(ip: IpAddr, count: usize) -> io::Result<Vec<Address>> {
    let mut chance = Chance::new(entropy());
    let tries = (0..count * 4 + 100).map(|_| Address::new(ip, chance.random_range(LISTENING)));
    let held =
        tries.filter_map(|address| tcp::bind(address.socket()).ok().map(|listener| (address, listener)));
    let held: Vec<_> = held.take(count).collect();
    if held.len() < count {
        return Err(io::Error::other(format!("cannot find {count} free ports in {LISTENING:?} on {ip}")));
    }
    Ok(held.into_iter().map(|(address, _)| address).collect())
}
