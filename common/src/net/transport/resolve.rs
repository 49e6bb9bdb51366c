//! DNS resolution with a timeout. Looking up the name of a stopped container can take ten seconds.
//!
//! A lookup holds a thread until the system gives up. Each name has its own limit of threads, so that a slow name delays
//! no other. The process also keeps the last addresses of each seed, so that a running cluster needs no name server.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::{sleep, timeout};

use crate::base::clock::Clock;
use crate::base::limits::{CHECKS_PER_MEMBER_MAX, SEEDS_MAX};
use crate::identity::seed_list::split_host_port;
use crate::net::lock;
use crate::{Address, Instant};

/// The timeout of one lookup.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// The time after which an unanswered lookup is repeated. The system resends a lost query only after 5 s.
const REPEAT_AFTER: Duration = Duration::from_millis(1_500);

/// The maximum number of pending lookups of one name. With two, a single lost query does not delay the next caller.
const LOOKUPS_PER_NAME_MAX: usize = 2;

/// The maximum number of names with a pending lookup. It leaves room for the seeds beside all checks of a peer.
const PENDING_NAMES_MAX: usize = 2 * CHECKS_PER_MEMBER_MAX;

/// How long a lookup may delay the dial of a seed whose last addresses are known.
const LAST_ADDRESSES_AFTER: Duration = Duration::from_millis(250);

/// The maximum number of seeds' names whose addresses are kept. A further name replaces the least recently used one.
const SEED_NAMES_MAX: usize = 4 * SEEDS_MAX;

/// The minimum time between two warnings about one seed's name.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

static RESOLVER: LazyLock<Arc<Resolver>> = LazyLock::new(|| {
    Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.map(|it| Address::from(it).ip()).collect()))
});

/// Resolves `host`, an IP address or a name, to its first address.
pub async fn resolve(host: &str, port: u16) -> Result<Address, String> {
    resolve_all(host, port).await.map(|addresses| addresses[0])
}

/// Resolves `host` to one or more addresses. IPv4 comes first, because seed lists usually mean it.
pub async fn resolve_all(host: &str, port: u16) -> Result<Vec<Address>, String> {
    match host.parse() {
        Ok(ip) => Ok(with_port(vec![ip], port)),
        Err(_) => RESOLVER.resolve(host).await.map(|ips| with_port(ips, port)),
    }
}

/// Like [`resolve_all`], for the host of a seed. If the lookup fails or is slow, returns the last working address and
/// those of the last answer.
pub async fn resolve_seed(host: &str, port: u16) -> Result<Vec<Address>, String> {
    match host.parse() {
        Ok(ip) => Ok(with_port(vec![ip], port)),
        Err(_) => RESOLVER.resolve_seed(host).await.map(|ips| with_port(ips, port)),
    }
}

/// Looks up each of `seeds`, a `host:port`, in the background, unless its addresses are known. A node that has never
/// dialled a seed may need it while the name server is down.
pub fn prefetch_seeds<'a>(seeds: impl IntoIterator<Item = &'a String>) {
    for (host, _) in seeds.into_iter().flat_map(|seed| split_host_port(seed)) {
        if host.parse::<IpAddr>().is_err() && RESOLVER.last_addresses(host).is_empty() {
            // The next dial of this seed reports a failure.
            let _ = RESOLVER.start(host);
        }
    }
}

/// Records that the seed at `host` has accepted a connection at `ip`.
pub(super) fn record_working(host: &str, ip: IpAddr) {
    RESOLVER.record_working(host, ip);
}

/// The locks of the process's resolver, for a fork.
pub(super) struct Locked {
    pending: MutexGuard<'static, BTreeMap<String, PendingName>>,
    _seeds: MutexGuard<'static, BTreeMap<String, SeedName>>,
}

impl Locked {
    pub(super) fn take() -> Self {
        Locked { pending: lock(&RESOLVER.pending), _seeds: lock(&RESOLVER.seeds) }
    }

    /// Forgets the pending lookups, whose threads a forked child lacks. Dropping them would wake the parent's tasks.
    pub(super) fn forget_lookups(&mut self) {
        std::mem::forget(std::mem::take(&mut *self.pending));
    }
}

fn with_port(ips: Vec<IpAddr>, port: u16) -> Vec<Address> {
    ips.into_iter().map(|ip| Address::new(ip, port)).collect()
}

/// The sorted addresses of a name, of which there is at least one, or the error.
type Answer = Result<Vec<IpAddr>, String>;

/// The blocking call that resolves a name.
type SystemLookup = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

struct Resolver {
    system: Box<SystemLookup>,
    clock: Clock,
    pending: Mutex<BTreeMap<String, PendingName>>,
    seeds: Mutex<BTreeMap<String, SeedName>>,
}

/// The lookups of one name that the system has not answered.
struct PendingName {
    threads: usize,
    /// The number of the latest lookup.
    last_number: u64,
    /// Carries each answer with the number of its lookup.
    answers: broadcast::Sender<(u64, Answer)>,
}

/// A caller's share in the lookups of a name.
struct Subscription {
    answers: broadcast::Receiver<(u64, Answer)>,
    /// The number of the lookup that the caller has started, if the name had room for one.
    own: Option<u64>,
}

#[derive(Default)]
struct SeedName {
    /// The last answer. It is empty before the first one.
    addresses: Vec<IpAddr>,
    /// The address of the last connection. A name server that is about to fail may have given a wrong answer since.
    working: Option<IpAddr>,
    used_at: Instant,
    next_warning: Instant,
}

impl Resolver {
    fn new(system: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static) -> Arc<Self> {
        let (pending, seeds) = Default::default();
        Arc::new(Resolver { system: Box::new(system), clock: Clock::start(), pending, seeds })
    }

    async fn resolve(self: &Arc<Self>, host: &str) -> Answer {
        let look_up = async || self.start(host)?.answer().await;
        let found = timeout(LOOKUP_TIME_MAX, with_repeat(look_up(), look_up())).await;
        found
            .unwrap_or_else(|_| Err(format!("DNS lookup timed out after {LOOKUP_TIME_MAX:?}")))
            .map_err(|error| format!("{host}: {error}"))
    }

    async fn resolve_seed(self: &Arc<Self>, host: &str) -> Answer {
        let last = self.last_addresses(host);
        if last.is_empty() {
            return self.resolve(host).await;
        }
        // The lookup continues after this timeout, so the next dial finds a seed that has moved.
        let problem = match timeout(LAST_ADDRESSES_AFTER, self.resolve(host)).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => error,
            Err(_) => format!("{host}: DNS lookup takes over {LAST_ADDRESSES_AFTER:?}"),
        };
        if self.take_warning(host) {
            tracing::warn!("{problem}; dialling that seed at its last address, {}", last[0]);
        }
        Ok(last)
    }

    /// Returns the last working address of a seed's `host`, followed by the last answer. Keeps all later answers.
    fn last_addresses(&self, host: &str) -> Vec<IpAddr> {
        let mut seeds = lock(&self.seeds);
        if seeds.len() >= SEED_NAMES_MAX
            && !seeds.contains_key(host)
            && let Some(oldest) = seeds.iter().min_by_key(|(_, it)| it.used_at).map(|(host, _)| host.clone())
        {
            seeds.remove(&oldest);
        }
        let name = seeds.entry(host.to_owned()).or_default();
        name.used_at = self.clock.now();
        let others = name.addresses.iter().copied().filter(|ip| Some(*ip) != name.working);
        name.working.into_iter().chain(others).collect()
    }

    fn record_working(&self, host: &str, ip: IpAddr) {
        if let Some(name) = lock(&self.seeds).get_mut(host) {
            name.working = Some(ip);
        }
    }

    /// Returns whether a warning about `host` is due, and delays the next one if so.
    fn take_warning(&self, host: &str) -> bool {
        let (mut seeds, now) = (lock(&self.seeds), self.clock.now());
        let due = seeds.get_mut(host).filter(|name| now >= name.next_warning);
        due.map(|name| name.next_warning = now + WARNING_INTERVAL).is_some()
    }

    /// Looks up `host` on a detached thread, so that a slow lookup does not delay the exit of the process. If the name
    /// has no room for another lookup, the caller shares the pending ones.
    fn start(self: &Arc<Self>, host: &str) -> Result<Subscription, String> {
        let mut pending = lock(&self.pending);
        let (threads, number) = match pending.get(host) {
            Some(name) if name.threads >= LOOKUPS_PER_NAME_MAX => {
                return Ok(Subscription { answers: name.answers.subscribe(), own: None });
            }
            Some(name) => (name.threads + 1, name.last_number + 1),
            None if pending.len() >= PENDING_NAMES_MAX => {
                return Err(format!("the DNS lookups of {PENDING_NAMES_MAX} other names are unanswered"));
            }
            None => (1, 0),
        };
        let (resolver, name) = (Arc::clone(self), host.to_owned());
        let thread = std::thread::Builder::new().name("look-up".to_owned());
        // The thread needs the lock to answer, so the caller cannot miss the answer.
        thread.spawn(move || resolver.look_up(&name, number)).map_err(|error| error.to_string())?;
        let answers = pending.remove(host).map_or_else(|| broadcast::Sender::new(16), |name| name.answers);
        let subscription = Subscription { answers: answers.subscribe(), own: Some(number) };
        pending.insert(host.to_owned(), PendingName { threads, last_number: number, answers });
        Ok(subscription)
    }

    /// Asks the system, and publishes its answer. This blocks.
    fn look_up(&self, host: &str, number: u64) {
        let answer = (self.system)(host).map_err(|error| error.to_string()).and_then(|mut ips| {
            ips.sort();
            ips.dedup();
            if ips.is_empty() { Err("DNS lookup returned no address".to_owned()) } else { Ok(ips) }
        });
        if let (Ok(ips), Some(seed)) = (&answer, lock(&self.seeds).get_mut(host)) {
            seed.addresses.clone_from(ips);
        }
        let mut pending = lock(&self.pending);
        let Some(name) = pending.get_mut(host) else { return };
        // Every caller may have timed out.
        let _ = name.answers.send((number, answer));
        name.threads -= 1;
        if name.threads == 0 {
            pending.remove(host);
        }
    }
}

impl Subscription {
    /// Returns the first success of any lookup. The failure of another lookup does not end the caller's own.
    async fn answer(mut self) -> Answer {
        loop {
            match self.answers.recv().await {
                Ok((number, answer)) if answer.is_ok() || self.own.is_none_or(|own| own == number) => {
                    return answer;
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return Err("DNS lookup failed".to_owned()),
            }
        }
    }
}

/// Returns the result of `first`, unless `repeat` succeeds earlier. `repeat` starts after [`REPEAT_AFTER`].
async fn with_repeat<T, E>(
    first: impl Future<Output = Result<T, E>>,
    repeat: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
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

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::mpsc;

    use coterie_test_support::{DEADLINE, wait_until};

    use super::*;

    const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    /// A name server that answers only when the test does.
    struct Server(mpsc::Receiver<mpsc::Sender<Option<IpAddr>>>);

    impl Server {
        /// Returns a resolver that asks the server for every name but `local`.
        fn start() -> (Arc<Resolver>, Server) {
            let (queries, received) = mpsc::channel();
            let system = move |host: &str| {
                if host == "local" {
                    return Ok(vec![OLD]);
                }
                let (reply, answer) = mpsc::channel();
                let _ = queries.send(reply);
                answer.recv().ok().flatten().map(|ip| vec![ip]).ok_or_else(|| io::Error::other("no server"))
            };
            (Resolver::new(system), Server(received))
        }

        fn next_query(&self) -> mpsc::Sender<Option<IpAddr>> {
            self.0.recv_timeout(DEADLINE).unwrap()
        }

        /// Answers the next query, and waits until `resolver` has handled that.
        fn answer(&self, resolver: &Resolver, ip: Option<IpAddr>) {
            self.next_query().send(ip).unwrap();
            wait_until("the answer", || lock(&resolver.pending).is_empty());
        }
    }

    #[tokio::test]
    async fn unanswered_names_delay_no_other_and_hold_two_threads_each() {
        let (resolver, _server) = Server::start();
        for caller in 0..400 {
            resolver.start(&format!("db{}", caller % 40)).unwrap();
        }
        assert_eq!(lock(&resolver.pending).values().map(|name| name.threads).sum::<usize>(), 80);
        assert_eq!(resolver.start("local").unwrap().answer().await, Ok(vec![OLD]));
    }

    #[tokio::test]
    async fn callers_share_a_success_and_outlast_an_earlier_failure() {
        let (resolver, server) = Server::start();
        let (first, lost) = (resolver.start("db").unwrap(), server.next_query());
        let (second, query) = (resolver.start("db").unwrap(), server.next_query());
        lost.send(None).unwrap();
        assert_eq!(first.answer().await, Err("no server".to_owned()));
        let (third, _unanswered) = (resolver.start("db").unwrap(), server.next_query());
        let fourth = resolver.start("db").unwrap();
        assert_eq!(fourth.own, None);
        query.send(Some(NEW)).unwrap();
        for caller in [second, third, fourth] {
            assert_eq!(caller.answer().await, Ok(vec![NEW]));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn seed_keeps_its_last_address_until_another_answer_arrives() {
        let (resolver, server) = Server::start();
        assert!(resolver.last_addresses("seed").is_empty());
        resolver.start("seed").unwrap();
        server.answer(&resolver, Some(OLD));
        for (late_answer, expected) in [(None, OLD), (Some(NEW), OLD), (None, NEW), (None, NEW)] {
            assert_eq!(resolver.resolve_seed("seed").await, Ok(vec![expected]));
            server.answer(&resolver, late_answer);
        }
        assert!(
            resolver.resolve("seed").await.unwrap_err().contains("timed out"),
            "only dials of seeds use it"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn working_address_outlasts_a_wrong_answer() {
        let (resolver, server) = Server::start();
        resolver.last_addresses("seed");
        resolver.record_working("seed", OLD);
        for (late_answer, expected) in
            [(Some(OLD), vec![OLD]), (Some(NEW), vec![OLD]), (None, vec![OLD, NEW])]
        {
            assert_eq!(resolver.resolve_seed("seed").await, Ok(expected));
            server.answer(&resolver, late_answer);
        }
        resolver.record_working("seed", NEW);
        assert_eq!(resolver.last_addresses("seed"), [NEW]);
    }

    #[tokio::test(start_paused = true)]
    async fn kept_names_and_warnings_are_bounded() {
        let (resolver, _server) = Server::start();
        for number in 0..2 * SEED_NAMES_MAX {
            resolver.last_addresses("used");
            sleep(Duration::from_millis(1)).await;
            resolver.last_addresses(&format!("seed{number}"));
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(lock(&resolver.seeds).len(), SEED_NAMES_MAX);
        assert_eq!([(); 2].map(|()| resolver.take_warning("used")), [true, false]);
        for number in 0..PENDING_NAMES_MAX {
            let name = PendingName { threads: 1, last_number: 0, answers: broadcast::Sender::new(1) };
            lock(&resolver.pending).insert(format!("db{number}"), name);
        }
        assert!(resolver.resolve("local").await.unwrap_err().contains("1024 other names"));
    }

    async fn answer_after(delay: Duration) -> io::Result<&'static str> {
        sleep(delay).await;
        Ok("first")
    }

    #[tokio::test(start_paused = true)]
    async fn lost_query_is_repeated_within_the_timeout() {
        let found = timeout(LOOKUP_TIME_MAX, with_repeat(pending(), ready(io::Result::Ok("repeat")))).await;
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
