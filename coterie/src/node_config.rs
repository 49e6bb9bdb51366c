//! Start-up options that members and seeds share: their address, the seed list and the event log.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[cfg(feature = "seed")]
use coterie_common::PublicKey;
use coterie_common::Role;
use coterie_common::identity::seed_list::{SeedEntry, SeedList, parse_host, parse_port, split_host_port};
use coterie_common::net::event_log::{EventLogOptions, Events, Format};
use coterie_common::net::own_address::{Listening, OwnAddress, warn_of_loopback};
use coterie_common::net::seed_source::SeedSource;
use coterie_common::net::startup::Startup;
use coterie_common::net::variables::variable;
use coterie_common::net::{Authenticator, Failure};

use crate::error::Error;

/// The options as the caller gave them, not yet validated.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig {
    pub(crate) address: String,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) seeds: Vec<String>,
    pub(crate) seed_list: Option<PathBuf>,
    pub(crate) log_files: Vec<String>,
    /// Whether a seed without keys may use an address beyond the loopback.
    pub(crate) is_insecure: bool,
}

/// The validated options, with the address resolved and the listener bound.
pub(crate) struct ResolvedNode {
    /// This node's host as the caller named it.
    #[cfg(feature = "seed")]
    pub(crate) own: SeedEntry,
    pub(crate) listening: Listening,
    pub(crate) seeds: Vec<SeedEntry>,
    /// The path of the seed list file. Empty if the seeds were given directly.
    pub(crate) config: String,
    pub(crate) event_log: EventLogOptions,
    /// Authenticates the remote end of connections.
    pub(crate) auth: Authenticator,
}

impl NodeConfig {
    pub(crate) fn new(address: String) -> Self {
        NodeConfig {
            address,
            listen: None,
            seeds: Vec::new(),
            seed_list: None,
            log_files: Vec::new(),
            is_insecure: false,
        }
    }

    /// Loads the seed list, resolves the address and binds the listener. Waits for the address until the limit of
    /// `startup`.
    pub(crate) async fn resolve(self, role: Role, startup: &Startup) -> Result<ResolvedNode, Error> {
        let (seeds, config) = self.load_seeds()?;
        let auth = Authenticator::for_seeds(&seeds).map_err(|error| Error::Usage(error.to_string()))?;
        let (host, port) = split_host_port(&self.address).map_err(Error::Usage)?;
        let invalid =
            |problem: String| Error::Usage(format!("invalid address {:?}: {problem}", self.address));
        // `parse_port` rejects 0, but here it requests a free port.
        let port = if port == "0" { 0 } else { parse_port(port).map_err(invalid)? };
        let host = parse_host(host).map_err(invalid)?;
        if role == Role::Seed && !seeds.iter().any(|seed| (&seed.host, seed.port) == (&host, port)) {
            return Err(Error::System(format!("{} is not in the seed list", self.address)));
        }
        let is_confined = role == Role::Seed && !auth.is_secure() && !self.is_insecure;
        let loopback_only = is_confined.then_some("call `insecure(true)` or set COTERIE_INSECURE=true");
        let requested = OwnAddress {
            role,
            host,
            port,
            listen: self.listen,
            listen_option: "`listen`",
            loopback_only,
            former: None,
        };
        let listening =
            startup.limited(requested.listen(&seeds, startup)).await.map_err(|late| match role {
                Role::Peer => Error::NotAdmitted(format!("failed to join {late}")),
                Role::Seed => Error::System(format!("failed to start {late}")),
            })?;
        let listening = listening.map_err(|failure| match &failure {
            Failure::Usage(_) => Error::Usage(failure.to_string()),
            // Each worker of a web server runs the same call, so a fixed port is a common mistake.
            Failure::Running(error)
                if role == Role::Peer
                    && error
                        .downcast_ref::<io::Error>()
                        .is_some_and(|it| it.kind() == io::ErrorKind::AddrInUse) =>
            {
                Error::System(format!(
                    "{failure}; each process needs its own port, and port 0 selects a free one"
                ))
            }
            Failure::Running(_) => Error::System(failure.to_string()),
        })?;
        if role == Role::Peer {
            tokio::spawn(warn_of_loopback(requested.host.clone(), listening.address, seeds.clone()));
        }
        let event_log = EventLogOptions {
            events: if self.log_files.is_empty() {
                Events::None
            } else {
                Events::by_default(auth.is_secure())
            },
            files: self.log_files,
            format: Format::Text,
            stdout: false,
        };
        Ok(ResolvedNode {
            #[cfg(feature = "seed")]
            own: SeedEntry { key: key_in(&seeds, &requested.host, port), host: requested.host, port },
            listening,
            seeds,
            config,
            event_log,
            auth,
        })
    }

    /// Returns the seeds and the path of their file. Precedence: `seeds`, `seed_list`, `COTERIE_CONFIG`, then
    /// `COTERIE_SEEDS`.
    fn load_seeds(&self) -> Result<(Vec<SeedEntry>, String), Error> {
        if !self.seeds.is_empty() {
            // The entries can also be the lines of a file.
            let text = self.seeds.join("\n");
            let listed = match SeedList::parse_inline("seeds", &text) {
                Err(_) if !text.contains('@') || text.contains('#') => SeedList::parse("seeds", &text),
                inline => inline,
            };
            return Ok((listed.map_err(|e| Error::Usage(e.to_string()))?.seeds, String::new()));
        }
        let file = self.seed_list.clone().or_else(|| variable("COTERIE_CONFIG").map(PathBuf::from));
        let inline = || {
            let origin = "COTERIE_SEEDS";
            variable(origin)
                .map(|text| SeedSource::Inline { origin, text: text.to_string_lossy().into_owned() })
        };
        let Some(source) = file.map(SeedSource::File).or_else(inline) else {
            let problem = "no seeds are configured; call `seeds` or `seed_list`, or set COTERIE_CONFIG or COTERIE_SEEDS";
            return Err(Error::Usage(problem.to_owned()));
        };
        let listed = source.load().map_err(|e| Error::Usage(format!("cannot read the seed list {e}")))?;
        Ok((listed.seeds, source.file().map_or_default(|file| file.display().to_string())))
    }
}

/// Returns the public key that the seed list has for `host` and `port`.
#[cfg(feature = "seed")]
fn key_in(seeds: &[SeedEntry], host: &str, port: u16) -> Option<PublicKey> {
    seeds.iter().find(|seed| (seed.host.as_str(), seed.port) == (host, port))?.key
}
