//! Stands in for the wrapper on systems without process groups. There, all words after `--` belong to the address.

use std::ffi::OsString;

use coterie_common::net::Failure;
use coterie_common::net::options::parse_host_port;
use coterie_integrations::Registrations;
use tokio::task::JoinHandle;

use super::WrapArgs;
use crate::tokio_shell::Handle;
use crate::tokio_shell::state_dir::StateDir;

/// A command, which cannot exist here.
pub(in crate::tokio_shell) enum Launcher {}

/// Moves `operands` to `place`. Fails if they cannot be part of it.
pub(in crate::tokio_shell) fn take_command(
    place: &mut Vec<String>,
    operands: Vec<OsString>,
) -> Result<Option<Launcher>, Failure> {
    let has_operands = !operands.is_empty();
    place.extend(operands.iter().map(|word| word.to_string_lossy().into_owned()));
    if has_operands && parse_host_port(place).is_ok_and(|(_, rest)| rest.len() > 1) {
        return Err(Failure::usage("running a command needs Unix process groups, which this system lacks"));
    }
    Ok(None)
}

pub(in crate::tokio_shell) enum Wrapper {}

impl Wrapper {
    pub(in crate::tokio_shell) fn run_as_init() -> Option<Result<u8, Failure>> {
        None
    }

    pub(in crate::tokio_shell) fn new(launcher: Launcher, _: WrapArgs) -> Result<Self, Failure> {
        match launcher {}
    }

    pub(in crate::tokio_shell) async fn stop_requested(&mut self) {
        match *self {}
    }

    pub(in crate::tokio_shell) async fn run(
        self,
        _: &Handle,
        _: JoinHandle<Result<(), Failure>>,
        _: &Registrations,
        _: Option<StateDir>,
        _: impl FnOnce(),
        _: impl Future<Output = ()>,
    ) -> Result<u8, Failure> {
        match self {}
    }
}
