//! DNS resolution with a timeout. Looking up the name of a stopped container can take ten seconds.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::Address;

/// The timeout of one lookup.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// The maximum number of concurrent lookups. An unanswered lookup holds its thread until the system gives up.
const LOOKUPS_MAX: usize = 32;

static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// Resolves `host`, an IP address or a name, to its first address.
pub async fn resolve(host: &str, port: u16) -> Result<Address, String> {
    resolve_all(host, port).await.map(|addresses| addresses[0])
}

/// Resolves `host` to one or more addresses. IPv4 comes first, because seed lists usually mean it.
pub async fn resolve_all(host: &str, port: u16) -> Result<Vec<Address>, String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![Address::new(ip, port)]);
    }
    let timed_out = || format!("{host}: DNS lookup timed out after {LOOKUP_TIME_MAX:?}");
    let found = timeout(LOOKUP_TIME_MAX, look_up(host, port)).await.map_err(|_| timed_out())?;
    let mut addresses = found.map_err(|error| format!("{host}: {error}"))?;
    addresses.sort();
    addresses.dedup();
    if addresses.is_empty() {
        return Err(format!("{host}: DNS lookup returned no address"));
    }
    Ok(addresses)
}

/// Looks up `host` on a detached thread, so that a slow lookup does not delay the exit of the process.
async fn look_up(host: &str, port: u16) -> io::Result<Vec<Address>> {
    let permit = LOOKUPS.acquire().await.map_err(io::Error::other)?;
    let (reply, found) = oneshot::channel();
    let host = host.to_owned();
    std::thread::Builder::new().name("look-up".to_owned()).spawn(move || {
        let addresses = (host.as_str(), port).to_socket_addrs();
        let addresses = addresses.map(|addresses| addresses.map(Address::from).collect());
        drop(permit);
        // The caller may have timed out.
        let _ = reply.send(addresses);
    })?;
    found.await.map_err(io::Error::other)?
}
