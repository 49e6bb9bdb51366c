//! Moves a peer that was given `auto` or a name, when its host's address changes.

use std::time::Duration;

use coterie_common::health::warnings::ADDRESS_LOST;
use coterie_common::identity::seed_list::{SeedEntry, parse_port, split_host_port};
use coterie_common::net::own_address::OwnAddress;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::{Address, Backoff};
use tokio::time::sleep;

use super::node::Handle;

/// The initial and maximum time between two checks. The time grows only while the host lacks the address, because a
/// check then needs the network. Behind NAT, that is always so.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));

/// Moves the peer whenever this host lacks its `address` and `own` stands for another address that the host has.
pub(super) async fn follow_address(peer: Handle, own: OwnAddress, mut address: Address) {
    if !own.can_change() || address.ip().is_loopback() {
        return;
    }
    let own = OwnAddress { port: address.port(), ..own };
    let mut backoff = Backoff::new(CHECK_INTERVAL.0, CHECK_INTERVAL.1);
    let mut was_local = tcp::is_local(address.ip());
    let mut has_warned = false;
    loop {
        sleep(backoff.next_delay()).await;
        if tcp::is_local(address.ip()) {
            if std::mem::take(&mut has_warned) {
                peer.set_warning(&ADDRESS_LOST, None).await;
            }
            was_local = true;
            backoff.reset();
            continue;
        }
        let Some(seeds) = peer.seeds().await else { return };
        match find_successor(&own, &seeds).await {
            Ok((new, listener)) => {
                tracing::warn!(
                    "this host's address is now {}, not {}; rejoining as {new}",
                    new.ip(),
                    address.ip()
                );
                peer.move_to(new, listener).await;
                address = new;
                backoff.reset();
            }
            Err(cause) if was_local => {
                has_warned = true;
                peer.set_warning(&ADDRESS_LOST, Some(cause)).await;
            }
            Err(_) => {}
        }
    }
}

/// Returns the peer's next address, and a new listener unless the peer binds all interfaces.
async fn find_successor(own: &OwnAddress, seeds: &[String]) -> Result<(Address, Option<Bound>), String> {
    let entry = |seed: &String| {
        let (host, port) = split_host_port(seed).ok()?;
        Some(SeedEntry { host: host.to_owned(), port: parse_port(port).ok()?, key: None })
    };
    let seeds: Vec<SeedEntry> = seeds.iter().filter_map(entry).collect();
    let candidates = own.candidates(&seeds).await?;
    let found = candidates.into_iter().find(|new| !new.ip().is_loopback() && tcp::is_local(new.ip()));
    let new = found.ok_or_else(|| format!("{} gives no other address of this host", own.host))?;
    let listener = own.listen.is_none().then(|| tcp::bind(new.socket())).transpose();
    Ok((new, listener.map_err(|error| format!("cannot listen on {new}: {error}"))?))
}
