//! A member in this process that supports only the version of the previous release.

use std::path::Path;
use std::time::Duration;

use coterie_common::detection::timeouts::Timeouts;
use coterie_common::net::event_log::{EventLogOptions, Events, Format};
use coterie_common::net::seed_source::SeedSource;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, tcp};
use coterie_common::{Address, Tags, Version};
use coterie_peer::core::Config;
use coterie_peer::tokio_shell::{Handle, Options, start};
use tokio::runtime::{Builder, Runtime};

/// The running member. Dropping it stops the member.
pub(super) struct OlderMember {
    _runtime: Runtime,
    _handle: Handle,
}

impl OlderMember {
    /// Starts the member with the seed list and the join token in `directory`.
    pub(super) fn start(
        address: Address,
        tags: Tags,
        timeout: Duration,
        directory: &Path,
        log: &Path,
    ) -> Self {
        let seeds = SeedSource::File(directory.join("config.csv")).load().unwrap().seeds;
        let options = Options {
            address,
            auth: Authenticator::for_seeds(&seeds).unwrap(),
            seeds,
            config: String::new(),
            http: None,
            http_monitor: None,
            dns: None,
            consul: None,
            journal: EventLogOptions {
                files: vec![log.display().to_string()],
                format: Format::Text,
                events: Events::All,
                stdout: false,
            },
            console: false,
            core: Config {
                max_version: Version::OLDEST,
                tags,
                token: Some(read_token(&directory.join("join.token")).unwrap()),
                patience: Timeouts::new(timeout),
                ..Config::default()
            },
        };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (handle, _) =
            runtime.block_on(async { start(tcp::bind(address.socket()).unwrap(), options) }).unwrap();
        OlderMember { _runtime: runtime, _handle: handle }
    }
}
