//! Connects the store of HTTP registrations to the running peer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use coterie_common::health::warnings::Warning;
use coterie_common::history::Claims;
use coterie_common::net::Failure;
use coterie_common::wire::message::DrainCause;
use coterie_common::{Address, Advertisement, EventLine, ServiceError, ServiceInstance};
use coterie_integrations::{
    ConfiguredService, InstanceHost, NodeFuture, Registrations, RegistrationsFile, ServicesDirectory,
    open_services_directory,
};

use super::node::{DrainStore, Handle, Saving};
use super::state_dir::StateDir;

/// Command-line options for the instances that programs register over HTTP or that files define.
#[derive(Args, Clone, Debug)]
pub(super) struct RegistrationArgs {
    /// File that keeps the registered instances and a drain over a restart
    /// [default: registrations.json in the state directory]
    ///
    /// After a restart, an instance with checks is unhealthy until they pass, but a report to --consul lasts for its TTL.
    /// A new file gets mode 0600, because the headers of a check may hold secrets. The peer
    /// also creates FILE.lock, and never overwrites a damaged file.
    #[arg(long, value_name = "FILE", env = "COTERIE_REGISTRATIONS_FILE", help_heading = "Services")]
    registrations_file: Option<PathBuf>,

    /// Register the services that the .json and .hcl files in this directory define, in Consul's format
    ///
    /// The peer only reads the directory. It applies an edit within about 2 s, or sooner after SIGHUP. An invalid file
    /// stops the peer at its start. Later it changes nothing, and raises a health warning. `coterie doctor
    /// --services-dir DIR` validates the files.
    #[arg(long, value_name = "DIR", env = "COTERIE_SERVICES_DIR", help_heading = "Services")]
    services_dir: Option<PathBuf>,

    /// Run the script checks that the files of --services-dir define, as this peer's user
    #[arg(long, env = "COTERIE_ENABLE_SCRIPT_CHECKS", help_heading = "Services")]
    enable_script_checks: bool,
}

impl RegistrationArgs {
    /// Reads and locks the file, if there is one. If the peer `has_command`, the saved reports came from an earlier run of it.
    pub(super) fn open(
        &self,
        state_dir: Option<&StateDir>,
        has_command: bool,
    ) -> Result<Option<RegistrationsFile>, Failure> {
        let mut file = match (&self.registrations_file, state_dir) {
            (Some(path), _) => Some(RegistrationsFile::open(path)?),
            (None, Some(state_dir)) => state_dir.registrations_file()?,
            (None, None) => None,
        };
        file.iter_mut().filter(|_| has_command).for_each(RegistrationsFile::discard_reports);
        Ok(file)
    }

    /// Reads and validates the directory of definitions, if there is one.
    pub(super) fn read_directory(&self) -> Result<Option<ServicesDirectory>, Failure> {
        let open = |path| open_services_directory(path, self.enable_script_checks).map_err(Failure::usage);
        self.services_dir.as_deref().map(open).transpose()
    }
}

/// Starts the store of `peer`, which has already published the `services` of its command line.
pub(super) fn start_registrations(
    peer: &Handle,
    services: Vec<ConfiguredService>,
    file: Option<RegistrationsFile>,
    directory: Option<ServicesDirectory>,
) -> Result<Registrations, Failure> {
    Registrations::start(Arc::new(PeerHost(peer.clone())), services, file, directory)
}

impl DrainStore for Registrations {
    fn save(&self, reason: Option<String>, resigns: bool) -> Saving<'_> {
        Box::pin(self.save_drain(reason, resigns))
    }
}

#[derive(Debug)]
struct PeerHost(Handle);

impl InstanceHost for PeerHost {
    fn set_instance(
        &self,
        id: &str,
        instance: Option<ServiceInstance>,
        claim: Option<&str>,
    ) -> Result<(), ServiceError> {
        self.0.services().update_instances_with_claim(claim.map(|text| (id, text)), |own| {
            own.remove(id);
            own.extend(instance.map(|instance| (id.to_owned(), instance.into())));
        })
    }

    fn set_service_health(
        &self,
        name: &str,
        is_healthy: bool,
        reason: Option<String>,
    ) -> Result<(), ServiceError> {
        self.0.services().update_with_notes(|own, notes| {
            own.services.entry(name.to_owned()).and_modify(|service| service.is_healthy = is_healthy);
            notes.reasons.extend(reason.map(|reason| (name.to_owned(), reason)));
        })
    }

    fn addresses(&self) -> NodeFuture<Option<(Address, SocketAddr)>> {
        let handle = self.0.clone();
        Box::pin(async move { Some((handle.address().await?, handle.local_address())) })
    }

    fn instances(&self) -> BTreeMap<String, ServiceInstance> {
        self.0
            .services()
            .desired_instances()
            .into_iter()
            .map(|(id, it)| (id, ServiceInstance::clone(&it)))
            .collect()
    }

    fn advertisement(&self) -> Advertisement {
        self.0.services().desired()
    }

    fn is_service_down(&self, service: &str) -> bool {
        self.0.services().is_down(service)
    }

    fn start_draining(&self, reason: &str, resigns: bool) -> Result<(), ServiceError> {
        self.0.services().update_with_notes(|own, notes| {
            own.is_draining = true;
            let claim = DrainCause::claim("the peer has kept the drain over a restart", reason);
            notes.claims.set(Claims::MEMBER, &claim);
        })?;
        if resigns {
            self.0.drain_campaigns_at_start();
        }
        Ok(())
    }

    fn drain_ended(&self) -> NodeFuture<()> {
        let services = self.0.services().clone();
        Box::pin(async move { services.drain_ended().await })
    }

    fn committed(&self, id: String) -> NodeFuture<Result<(), ServiceError>> {
        let services = self.0.services().clone();
        Box::pin(async move { services.instance_committed(&id).await })
    }

    fn log(&self, line: EventLine) -> NodeFuture<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.log(line).await })
    }

    fn set_warning(&self, warning: Warning, detail: Option<String>) -> NodeFuture<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.set_warning(warning, detail).await })
    }
}
