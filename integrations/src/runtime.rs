//! Starts a node's integrations in threads separate from the node's own.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use coterie_common::Role;
use coterie_common::net::platform::give_way;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{Failure, Guard};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::hooks::death_command::DeathCommand;
use crate::hooks::health::HookHealth;
use crate::hooks::view_hooks::Keeper;
use crate::http::server::{HttpOptions, serve};
use crate::node::AskedNode;

/// The configured integrations, validated and bound but not started. Errors thus surface before the node starts.
#[derive(Debug)]
pub struct Outlets {
    http: Option<BoundHttp>,
    keeper: Keeper,
    on_death: Option<DeathCommand>,
}

/// An HTTP listener that is bound but not serving yet.
#[derive(Debug)]
pub(crate) struct BoundHttp {
    pub(crate) listener: Bound,
    /// The bearer token that writes need.
    pub(crate) token: Option<String>,
    /// The file with the address at which `coterie up` accepts commands.
    pub(crate) orders: Option<PathBuf>,
}

impl Outlets {
    pub(crate) fn new(http: Option<BoundHttp>, keeper: Keeper, on_death: Option<DeathCommand>) -> Self {
        Outlets { http, keeper, on_death }
    }

    /// Returns the HTTP server's address, if HTTP is enabled.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http.as_ref().and_then(|http| http.listener.local_addr().ok())
    }

    /// Starts the integrations for `node`, whose cluster address is `local`. They run until the process exits.
    pub fn open(
        self,
        role: Role,
        local: SocketAddr,
        guard: Guard,
        node: Arc<dyn AskedNode>,
    ) -> Result<(), Failure> {
        if self.http.is_none() && self.keeper.is_idle() && self.on_death.is_none() {
            return Ok(());
        }
        let new_runtime = || Builder::new_current_thread().enable_all().build();
        let known = Arc::new(watch::Sender::default());
        let hooks = Arc::new(HookHealth::default());
        if !self.keeper.is_idle() {
            // Use a separate thread, so that a slow disk does not delay HTTP requests.
            run_aside("keeper", new_runtime()?, self.keeper.follow(known.subscribe(), Arc::clone(&hooks)))?;
        }
        if let Some(command) = self.on_death {
            let asked = (guard.clone(), Arc::clone(&node));
            run_aside(
                "on-death",
                new_runtime()?,
                command.follow(asked, known.subscribe(), Arc::clone(&hooks)),
            )?;
        }
        let runtime = new_runtime()?;
        let _inside = runtime.enter();
        if let Some(BoundHttp { listener, token, orders }) = self.http {
            let options = HttpOptions { role, local, token, orders, guard, hooks: Arc::clone(&hooks) };
            runtime.spawn(serve(tcp::adopt(listener)?, options, Arc::clone(&node), Arc::clone(&known)));
        }
        let warned = Arc::clone(&node);
        runtime.spawn(async move { hooks.warn(&*warned).await });
        run_aside("integrations", runtime, async move { node.follow(known).await })?;
        Ok(())
    }
}

/// Runs `work` in a new low-priority thread called `name`.
fn run_aside(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let spawned = thread.spawn(move || {
        // Announcing a death must not take CPU from the nodes that are still detecting it.
        give_way();
        runtime.block_on(work);
    });
    spawned.map(drop)
}
