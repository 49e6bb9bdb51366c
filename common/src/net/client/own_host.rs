//! Finds the nodes on this host that advertise the outer address of a NAT.
//!
//! Many NATs do not forward a connection from the inside to their own address. One that does makes the client look like
//! another host. Such a node usually binds all interfaces at its advertised port, so a ping to the loopback finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::request::request_node;
use crate::base::limits::HEALTH_CHECK_NONCE;
use crate::identity::seed_list::{parse_port, split_host_port};
use crate::net::dial::route_seed;
use crate::net::resolve::resolve_seed;
use crate::net::tcp::is_local;
use crate::net::{Authenticator, Identity};
use crate::{Address, Message, Wire};

/// The time limit of a lookup, and of a ping on the loopback. Neither may delay a command that reaches other seeds.
const STEP_TIME_MAX: Duration = Duration::from_millis(250);

/// Returns the address at which this host should dial the member that advertises `address`.
pub async fn address_of_member(auth: &Authenticator, address: Address, wire: Wire) -> Address {
    let is_behind_nat =
        !is_local(address.ip()) && advertised_at(auth, address.port(), wire).await == Some(address);
    if is_behind_nat { loopback(address.port()) } else { address }
}

/// Makes this process dial each of the seeds `names` on the loopback, if it runs on this host behind NAT.
pub async fn route_own_seeds(auth: &Authenticator, names: impl IntoIterator<Item = String>) {
    let mut lookups = JoinSet::new();
    for name in names {
        lookups.spawn(async move {
            let (host, port) = split_host_port(&name).ok()?;
            let addresses =
                timeout(STEP_TIME_MAX, resolve_seed(host, parse_port(port).ok()?)).await.ok()?.ok()?;
            Some(addresses.into_iter().map(|address| (address, name.clone())).collect::<Vec<_>>())
        });
    }
    let seeds: BTreeMap<Address, String> = lookups.join_all().await.into_iter().flatten().flatten().collect();
    // If a seed has an address of this host, the node at its port is that seed.
    let is_taken = |port: &u16| seeds.keys().any(|seed| seed.port() == *port && is_local(seed.ip()));
    let ports: BTreeSet<u16> = seeds.keys().map(|seed| seed.port()).collect();
    for port in ports.into_iter().filter(|port| !is_taken(port)) {
        if let Some(name) = advertised_at(auth, port, Wire::Native).await.and_then(|it| seeds.get(&it)) {
            route_seed(name, loopback(port));
        }
    }
}

fn loopback(port: u16) -> Address {
    Address::new(Ipv4Addr::LOCALHOST.into(), port)
}

/// Returns the address that the node at `port` of the loopback advertises. The later dial verifies that node's key.
async fn advertised_at(auth: &Authenticator, port: u16, wire: Wire) -> Option<Address> {
    let (node, ping) = (loopback(port).to_string(), Message::Ping { nonce: HEALTH_CHECK_NONCE });
    let address = |message| match message {
        Message::Pong { address, .. } => Some(address),
        _ => None,
    };
    timeout(STEP_TIME_MAX, request_node(auth, &node, Identity::Any(wire), &ping, address)).await.ok()?.ok()
}
