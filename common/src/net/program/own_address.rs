//! Finds the address that a node advertises, and listens there.
//!
//! A node waits for what usually changes by itself: a name that does not resolve yet or still has an old address, a
//! seed that `auto` needs, and a port that an outgoing connection holds. Any other problem is an error.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::task::JoinSet;

use super::startup::Startup;
use crate::identity::seed_list::SeedEntry;
use crate::net::dial::dial_seed;
use crate::net::resolve::resolve_all;
use crate::net::tcp::{self, Bound};
use crate::net::{Failure, ports};
use crate::{Address, Role};

/// The host that stands for the local address of a connection to a seed.
pub const AUTO: &str = "auto";

/// The timeout for dialling a seed under [`AUTO`].
const DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a node that binds all interfaces waits for its name to resolve to an address of this host. It cannot wait
/// for ever, because behind NAT that never happens.
const STALE_NAME_TIME_MAX: Duration = Duration::from_secs(5);

/// A node's address as the user gave it.
#[derive(Clone, Debug)]
pub struct OwnAddress {
    /// A seed listens on every address of its name, and a peer on one.
    pub role: Role,
    /// An IP address, a host name or [`AUTO`].
    pub host: String,
    /// The port. 0 selects a free one.
    pub port: u16,
    /// The address to bind instead of the advertised one.
    pub listen: Option<SocketAddr>,
    /// How the user sets `listen`, for messages.
    pub listen_option: &'static str,
    /// Confines the node to loopback addresses. The text says how the user lifts that limit.
    pub loopback_only: Option<&'static str>,
    /// What [`AUTO`] stood for in the previous process. It stands for that again if no seed answers and the host still has it.
    pub former: Option<IpAddr>,
}

/// A node's advertised address and its listening sockets.
pub struct Listening {
    /// The address that the node advertises.
    pub address: Address,
    /// The socket for that address.
    pub listener: Bound,
    /// A seed's sockets at the other addresses of its name.
    pub others: Vec<Bound>,
}

/// The reason why one attempt to listen failed.
enum Obstacle {
    Temporary(String),
    Permanent(Failure),
}

impl OwnAddress {
    /// Finds the address and binds it. Waits without a time limit, and reports each cause to `startup`.
    pub async fn listen(&self, seeds: &[SeedEntry], startup: &Startup) -> Result<Listening, Failure> {
        if self.host == AUTO {
            startup.set_cause("no seed was reachable yet, and `auto` needs one".to_owned());
        } else if self.is_name() {
            startup.set_cause(format!("this node's name {} has not resolved yet", self.host));
        }
        loop {
            match self.try_listen(seeds, startup).await {
                Ok(listening) => {
                    self.warn_of_family(listening.address);
                    return Ok(listening);
                }
                Err(Obstacle::Temporary(cause)) => startup.pause(cause).await,
                Err(Obstacle::Permanent(failure)) => return Err(failure),
            }
        }
    }

    /// Fails if the node is confined to the loopback, and would bind or advertise another address. Call it before the
    /// node opens other ports or files. A name that does not resolve yet passes, and [`Self::listen`] checks it later.
    pub async fn check_confinement(&self) -> Result<(), Failure> {
        if self.loopback_only.is_none() || self.host == AUTO {
            return Ok(());
        }
        self.check_loopback(&resolve_all(&self.host, self.port).await.unwrap_or_default())
    }

    fn check_loopback(&self, candidates: &[Address]) -> Result<(), Failure> {
        let Some(opt_out) = self.loopback_only else { return Ok(()) };
        let is_exposed = |ip: IpAddr| !ip.to_canonical().is_loopback();
        let advertised = candidates.iter().find(|address| is_exposed(address.ip()));
        let exposed = match (advertised, self.listen.filter(|listen| is_exposed(listen.ip()))) {
            (Some(address), _) if self.is_name() => format!("{address} (from {})", self.host),
            (Some(address), _) => address.to_string(),
            (None, Some(listen)) => format!("{listen} (from {})", self.listen_option),
            (None, None) => return Ok(()),
        };
        Err(Failure::usage(format!(
            "{exposed} is not a loopback address, and the seed list has no keys; run `coterie keygen` to secure the \
             cluster, or {opt_out} to trust every host that can reach it"
        )))
    }

    /// Returns whether the address can change while the node runs, and the node can then listen at the new one.
    pub fn can_change(&self) -> bool {
        self.host.parse::<IpAddr>().is_err() && self.listen.is_none_or(|listen| listen.ip().is_unspecified())
    }

    /// Returns the addresses that the host stands for now, the preferred one first. The result is not empty.
    pub async fn candidates(&self, seeds: &[SeedEntry]) -> Result<Vec<Address>, String> {
        if self.host == AUTO {
            let former = |cause| self.former.filter(|ip| tcp::is_local(*ip)).ok_or(cause);
            return Ok(vec![Address::new(local_ip_towards(seeds).await.or_else(former)?, self.port)]);
        }
        let resolved = resolve_all(&self.host, self.port).await;
        let mut addresses = resolved.map_err(|reason| format!("cannot resolve this node's name {reason}"))?;
        addresses.sort_by_cached_key(|address| self.rank(address.ip(), tcp::is_local(address.ip())));
        Ok(addresses)
    }

    /// Returns a key that sorts the addresses at which other hosts most likely reach this node first.
    fn rank(&self, ip: IpAddr, is_local: bool) -> impl Ord + use<> {
        // With `listen`, an address of another host may lead here through NAT. A loopback address never does.
        (self.listen.is_some() && ip.is_loopback(), !self.accepts_family(ip), !is_local, ip.is_loopback())
    }

    fn accepts_family(&self, ip: IpAddr) -> bool {
        self.listen
            .is_none_or(|listen| listen.is_ipv4() == ip.is_ipv4() || listen.ip() == Ipv6Addr::UNSPECIFIED)
    }

    fn is_name(&self) -> bool {
        self.host != AUTO && self.host.parse::<IpAddr>().is_err()
    }

    async fn try_listen(&self, seeds: &[SeedEntry], startup: &Startup) -> Result<Listening, Obstacle> {
        let candidates = self.candidates(seeds).await.map_err(Obstacle::Temporary)?;
        self.check_loopback(&candidates).map_err(Obstacle::Permanent)?;
        let mut address = candidates[0];
        if self.role == Role::Peer && seeds.iter().any(|seed| seed.to_string() == address.to_string()) {
            let problem = format!("{address} is in the seed list; give the peer a different address");
            return Err(Obstacle::Permanent(Failure::usage(problem)));
        }
        if self.is_name() && !tcp::is_local(address.ip()) {
            self.check_foreign(address, startup)?;
        }
        let bind = self.listen.unwrap_or_else(|| address.socket());
        startup.set_cause(format!("cannot listen on {bind} yet"));
        let listener = tcp::bind_with_retry(bind).await.map_err(|error| self.bind_obstacle(bind, &error))?;
        if self.port == 0 {
            let bound = listener.local_addr().map_err(|error| Obstacle::Permanent(error.into()))?;
            address = Address::new(address.ip(), bound.port());
        }
        let has_others = self.role == Role::Seed && self.listen.is_none();
        let others = candidates[1..].iter().filter(|other| has_others && tcp::is_local(other.ip()));
        let bind_other = |other: &Address| {
            let warn =
                |error: &io::Error| tracing::warn!("listening on {address}, but not on {other}: {error}");
            tcp::bind(other.socket()).inspect_err(warn).ok()
        };
        Ok(Listening { address, listener, others: others.filter_map(bind_other).collect() })
    }

    /// Decides whether to wait, when the node's name resolves to an `address` that this host does not have.
    fn check_foreign(&self, address: Address, startup: &Startup) -> Result<(), Obstacle> {
        let problem = format!(
            "this node's name {} resolves to {}, which this host does not have",
            self.host,
            address.ip()
        );
        let Some(listen) = self.listen else {
            return Err(Obstacle::Temporary(format!("{problem}; {}", self.nat_advice(address.socket()))));
        };
        // Another port, or one particular interface, shows that the user expects NAT.
        if !listen.ip().is_unspecified() || listen.port() != self.port {
            return Ok(());
        }
        let patience = STALE_NAME_TIME_MAX.min(startup.limit().map_or(Duration::MAX, |limit| limit / 2));
        if startup.elapsed() < patience {
            return Err(Obstacle::Temporary(problem));
        }
        tracing::warn!("{problem}; starting on {listen}, because the host may be behind NAT");
        Ok(())
    }

    fn bind_obstacle(&self, bind: SocketAddr, error: &io::Error) -> Obstacle {
        let problem = format!("cannot listen on {bind}: {error}{}", ports::bind_advice(bind, error));
        // The failure keeps the kind, so that the library can add its own advice.
        let permanent = |problem: String| Obstacle::Permanent(io::Error::new(error.kind(), problem).into());
        match error.kind() {
            io::ErrorKind::AddrInUse if ports::is_held_by_connection(bind) => Obstacle::Temporary(problem),
            io::ErrorKind::AddrNotAvailable if self.listen.is_some() => permanent(format!(
                "{problem}; give {} an address of this host, or {}",
                self.listen_option,
                wildcard(bind)
            )),
            // The host has lost the address since it was found.
            io::ErrorKind::AddrNotAvailable if self.can_change() => Obstacle::Temporary(problem),
            io::ErrorKind::AddrNotAvailable => permanent(format!(
                "{problem}; this host does not have that address; {}",
                self.nat_advice(bind)
            )),
            _ => permanent(problem),
        }
    }

    fn nat_advice(&self, address: SocketAddr) -> String {
        format!("behind NAT or a published port, set {} to {}", self.listen_option, wildcard(address))
    }

    fn warn_of_family(&self, address: Address) {
        if let Some(listen) = self.listen.filter(|listen| listen.ip() == Ipv4Addr::UNSPECIFIED)
            && address.ip().is_ipv6()
        {
            tracing::warn!(
                "this node advertises {address}, but {listen} accepts only IPv4; set {} to [::]:{}",
                self.listen_option,
                listen.port()
            );
        }
    }
}

/// Returns the address that binds the port of `address` on all interfaces.
fn wildcard(address: SocketAddr) -> SocketAddr {
    let ip: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(ip, address.port())
}

/// Returns the local address of a connection to the first seed in the list that accepts one. A loopback address is the
/// last choice, because seeds on other hosts cannot reach it. The error gives each seed's cause.
async fn local_ip_towards(seeds: &[SeedEntry]) -> Result<IpAddr, String> {
    let mut dials = JoinSet::new();
    let mut results = Vec::new();
    for seed in seeds.iter().cloned() {
        let (reply, result) = tokio::sync::oneshot::channel();
        results.push(result);
        dials.spawn(async move {
            let stream = dial_seed(&seed.host, seed.port, DIAL_TIME_MAX, None).await;
            let local = stream.and_then(|stream| stream.local_addr().map_err(|error| error.to_string()));
            let _ = reply.send(local.map(|local| local.ip()).map_err(|reason| format!("{seed} {reason}")));
        });
    }
    let mut loopback = None;
    let mut causes = Vec::new();
    for result in results {
        match result.await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(ip) if ip.is_loopback() => loopback = loopback.or(Some(ip)),
            Ok(ip) => return Ok(ip),
            Err(cause) => causes.push(cause),
        }
    }
    loopback.ok_or_else(|| format!("no seed was reachable, and `auto` needs one: {}", causes.join("; ")))
}

/// Warns if a peer's `address` is a loopback address although a seed is on another host. That seed cannot probe the
/// peer. Debian maps a host's own name to 127.0.1.1.
pub async fn warn_of_loopback(host: String, address: Address, seeds: Vec<SeedEntry>) {
    if !address.ip().is_loopback() {
        return;
    }
    for seed in seeds {
        let Ok(found) = resolve_all(&seed.host, seed.port).await else { continue };
        if !found.iter().any(|at| tcp::is_local(at.ip())) {
            let origin =
                if host == address.ip().to_string() { String::new() } else { format!(" (from {host})") };
            return tracing::warn!(
                "this peer's address {address}{origin} is a loopback address, which seed {seed} on another host \
                 cannot reach; use this host's IP address or `auto`, or correct the name in /etc/hosts"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(host: &str, listen: Option<&str>) -> OwnAddress {
        let listen = listen.map(|listen| listen.parse().unwrap());
        OwnAddress {
            role: Role::Seed,
            host: host.to_owned(),
            port: 5011,
            listen,
            listen_option: "--listen",
            loopback_only: None,
            former: None,
        }
    }

    #[test]
    fn confined_node_rejects_every_address_beyond_the_loopback() {
        let check = |listen, candidates: &[&str]| {
            let candidates: Vec<Address> = candidates.iter().map(|it| it.parse().unwrap()).collect();
            assert!(own("a", listen).check_loopback(&candidates).is_ok(), "only a confined node is checked");
            let confined = OwnAddress { loopback_only: Some("opt out"), ..own("a", listen) };
            confined.check_loopback(&candidates).map_err(|failure| failure.to_string())
        };
        assert_eq!(check(None, &["127.0.1.1:1", "[::1]:1"]), Ok(()));
        assert_eq!(check(Some("[::ffff:127.0.0.1]:2"), &["127.0.0.1:1"]), Ok(()));
        for (listen, candidates, named) in [
            (None, &["127.0.1.1:1", "192.0.2.1:1"][..], "192.0.2.1:1 (from a)"),
            (Some("127.0.0.1:2"), &["192.0.2.1:1"], "192.0.2.1:1 (from a)"),
            (Some("0.0.0.0:2"), &["127.0.0.1:1"], "0.0.0.0:2 (from --listen)"),
            (Some("[::]:2"), &[], "[::]:2 (from --listen)"),
        ] {
            let error = check(listen, candidates).unwrap_err();
            assert!(error.starts_with(named) && error.contains("opt out"), "{error}");
        }
    }

    /// Returns the preferred one of `addresses`, each of which says whether the host has it.
    fn preferred<'a>(listen: Option<&str>, addresses: &[(&'a str, bool)]) -> &'a str {
        let rank = |(ip, is_local): &&(&str, bool)| own("a", listen).rank(ip.parse().unwrap(), *is_local);
        addresses.iter().min_by_key(rank).unwrap().0
    }

    #[test]
    fn reachable_address_of_this_host_is_preferred() {
        assert_eq!(preferred(None, &[("10.0.0.1", true), ("fd00::1", true)]), "10.0.0.1");
        assert_eq!(preferred(None, &[("10.0.0.1", false), ("fd00::1", true)]), "fd00::1");
        assert_eq!(preferred(None, &[("127.0.1.1", true), ("192.168.0.1", true)]), "192.168.0.1");
        assert_eq!(preferred(None, &[("10.0.0.1", false), ("127.0.1.1", true)]), "127.0.1.1");
        assert_eq!(preferred(Some("0.0.0.0:1"), &[("10.0.0.1", false), ("127.0.1.1", true)]), "10.0.0.1");
        assert_eq!(preferred(Some("0.0.0.0:1"), &[("10.0.0.1", false), ("fd00::1", true)]), "10.0.0.1");
        assert_eq!(preferred(Some("[::]:1"), &[("10.0.0.1", false), ("fd00::1", true)]), "fd00::1");
    }

    #[tokio::test(start_paused = true)]
    async fn foreign_address_is_awaited_unless_nat_is_likely() {
        let address = "192.0.2.1:5011".parse().unwrap();
        let waits = |listen, startup: &Startup| own("a", listen).check_foreign(address, startup).is_err();
        let startup = Startup::begin(None);
        let hurried = Startup::begin(Some(Duration::from_secs(2)));
        assert!(waits(Some("0.0.0.0:5011"), &hurried));
        assert!(!waits(Some("0.0.0.0:15011"), &startup));
        assert!(!waits(Some("127.0.0.1:5011"), &startup));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!waits(Some("0.0.0.0:5011"), &hurried), "half of the time limit is left for joining");
        assert!(waits(Some("0.0.0.0:5011"), &startup));
        tokio::time::sleep(STALE_NAME_TIME_MAX).await;
        assert!(!waits(Some("0.0.0.0:5011"), &startup));
        assert!(waits(None, &startup));
    }
}
