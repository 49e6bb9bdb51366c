//! The instances that programs register at a peer over HTTP or that files declare, and all health checks of a peer.
//!
//! - `definition` is what a program registers, and `check` is the state of one check.
//! - `short_check` writes the definition for `--health-check`, and `own_port` finds the address of one without a host.
//! - `table` holds all registrations. It publishes each change of an instance through the peer's [`InstanceHost`].
//! - `store` is the handle that the routes use. Its changes wait for the commit and for the file.
//! - `attachment` is the handle of a process whose instance ends with it.
//! - `driver` runs the timers and `probing`, and rolls back a registration that the seeds refuse.
//! - `file` keeps the registrations over a restart, and `directory` follows the files of `--services-dir`.
//! - `capacity` finds that stale registrations fill the peer.

mod attachment;
mod capacity;
pub(crate) mod check;
pub(crate) mod definition;
pub(crate) mod directory;
mod driver;
pub(crate) mod error;
mod file;
pub(crate) mod fuzz;
pub(crate) mod id;
mod own_port;
mod probing;
mod short_check;
mod store;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod unlogged;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use coterie_common::health::warnings::Warning;
use coterie_common::{Address, Advertisement, EventLine, ServiceError, ServiceInstance};

use crate::node_future::NodeFuture;

pub use directory::ServicesDirectory;
pub use file::RegistrationsFile;
pub use short_check::{ShortCheck, parse_check_time};
pub use store::Registrations;
pub use table::ConfiguredService;

/// The operations that a peer provides to its [`Registrations`].
pub trait InstanceHost: fmt::Debug + Send + Sync + 'static {
    /// Adds, replaces or removes one instance without waiting. After an error, nothing has changed.
    ///
    /// `claim` is the cause of the change, which every member can read in the history.
    fn set_instance(
        &self,
        id: &str,
        instance: Option<ServiceInstance>,
        claim: Option<&str>,
    ) -> Result<(), ServiceError>;

    /// Sets the health of the plain service `name` without waiting. An unhealthy one keeps the `reason`.
    fn set_service_health(
        &self,
        name: &str,
        is_healthy: bool,
        reason: Option<String>,
    ) -> Result<(), ServiceError>;

    /// Returns the peer's advertised address and the one at which it listens, or `None` if it has stopped.
    fn addresses(&self) -> NodeFuture<Option<(Address, SocketAddr)>>;

    /// Returns all instances that the peer wants to publish, by ID, including those of its command line.
    fn instances(&self) -> BTreeMap<String, ServiceInstance>;

    /// Returns the peer's plain services, and whether it is draining.
    fn advertisement(&self) -> Advertisement;

    /// Returns whether the catalog has no available instance of `service`.
    fn is_service_down(&self, service: &str) -> bool;

    /// Starts the peer's maintenance mode without waiting. If it `resigns`, the peer wins no election meanwhile.
    fn start_draining(&self, reason: &str, resigns: bool) -> Result<(), ServiceError>;

    /// Waits until the peer is not draining.
    fn drain_ended(&self) -> NodeFuture<()>;

    /// Waits without a time limit until the seeds have committed or refused the present state of an instance.
    fn committed(&self, id: String) -> NodeFuture<Result<(), ServiceError>>;

    /// Writes a line to the event log.
    fn log(&self, line: EventLine) -> NodeFuture<()>;

    /// Sets the peer's health `warning`, or clears it if `detail` is `None`.
    fn set_warning(&self, warning: Warning, detail: Option<String>) -> NodeFuture<()>;
}
