//! DNS resolution with a timeout. Looking up the name of a stopped container can take ten seconds.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use crate::Address;

/// The timeout of one lookup.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// The time after which an unanswered lookup is repeated. The system resends a lost query only after 5 s.
const REPEAT_AFTER: Duration = Duration::from_millis(1_500);

/// The maximum number of concurrent first lookups, and also of repeats. An unanswered lookup holds its thread until the
/// system gives up, so there are at most twice as many threads.
const LOOKUPS_MAX: usize = 32;

static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// Repeats have their own limit, so that they never delay the first lookup of another name.
static REPEATS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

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
    let lookup = with_repeat(look_up(host, port, &LOOKUPS), look_up(host, port, &REPEATS));
    let found = timeout(LOOKUP_TIME_MAX, lookup).await.map_err(|_| timed_out())?;
    let mut addresses = found.map_err(|error| format!("{host}: {error}"))?;
    addresses.sort();
    addresses.dedup();
    if addresses.is_empty() {
        return Err(format!("{host}: DNS lookup returned no address"));
    }
    Ok(addresses)
}

/// Returns the result of `first`, unless `repeat` succeeds earlier. `repeat` starts after [`REPEAT_AFTER`].
async fn with_repeat<T>(
    first: impl Future<Output = io::Result<T>>,
    repeat: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let repeat = async {
        sleep(REPEAT_AFTER).await;
        repeat.await
    };
    tokio::select! {
        biased;
        result = first => result,
        Ok(found) = repeat => Ok(found),
    }
}

/// Looks up `host` on a detached thread, so that a slow lookup does not delay the exit of the process.
async fn look_up(host: &str, port: u16, limit: &'static Semaphore) -> io::Result<Vec<Address>> {
    let permit = limit.acquire().await.map_err(io::Error::other)?;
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

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn answer_after(delay: Duration) -> io::Result<&'static str> {
        sleep(delay).await;
        Ok("first")
    }

    #[tokio::test(start_paused = true)]
    async fn lost_query_is_repeated_within_the_timeout() {
        let found = timeout(LOOKUP_TIME_MAX, with_repeat(pending(), ready(Ok("repeat")))).await;
        assert_eq!(found.unwrap().unwrap(), "repeat");
    }

    #[tokio::test(start_paused = true)]
    async fn prompt_answer_needs_no_repeat() {
        assert_eq!(with_repeat(answer_after(REPEAT_AFTER / 2), ready(Ok("repeat"))).await.unwrap(), "first");
    }

    #[tokio::test(start_paused = true)]
    async fn failed_repeat_does_not_hide_a_slow_answer() {
        let failure = ready(Err(io::Error::other("no route")));
        assert_eq!(with_repeat(answer_after(REPEAT_AFTER * 2), failure).await.unwrap(), "first");
    }
}
