//! Starts a node's integrations in threads separate from the node's own.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use coterie_common::Role;
use coterie_common::net::platform::lower_thread_priority;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{Authenticator, Failure};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::hooks::death_command::DeathCommand;
use crate::hooks::health::HookHealth;
use crate::hooks::view_hooks::ViewHooks;
use crate::http::server::serve;
use crate::http::state::HttpOptions;
use crate::node::NodeApi;

/// The configured integrations, validated and bound but not started. Errors thus surface before the node starts.
#[derive(Debug)]
pub struct Integrations {
    pub(crate) http: Option<BoundHttp>,
    pub(crate) view_hooks: ViewHooks,
    pub(crate) on_death: Option<DeathCommand>,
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

impl Integrations {
    /// Returns the HTTP server's address, if HTTP is enabled.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http.as_ref().and_then(|http| http.listener.local_addr().ok())
    }

    /// Starts the integrations for `node`, whose cluster address is `local`. They run until the process exits.
    pub fn start(
        self,
        role: Role,
        local: SocketAddr,
        auth: Authenticator,
        node: Arc<dyn NodeApi>,
    ) -> Result<(), Failure> {
        if self.http.is_none() && self.view_hooks.is_idle() && self.on_death.is_none() {
            return Ok(());
        }
        let new_runtime = || Builder::new_current_thread().enable_all().build();
        let known = Arc::new(watch::Sender::default());
        let hooks = Arc::new(HookHealth::default());
        if !self.view_hooks.is_idle() {
            // Use a separate thread, so that a slow disk does not delay HTTP requests.
            spawn_thread(
                "keeper",
                new_runtime()?,
                self.view_hooks.follow(known.subscribe(), Arc::clone(&hooks)),
            )?;
        }
        if let Some(command) = self.on_death {
            spawn_thread(
                "on-death",
                new_runtime()?,
                command.follow(auth.clone(), Arc::clone(&node), known.subscribe(), Arc::clone(&hooks)),
            )?;
        }
        let runtime = new_runtime()?;
        let _inside = runtime.enter();
        if let Some(BoundHttp { listener, token, orders }) = self.http {
            let options = HttpOptions { role, local, token, orders, auth, hooks: Arc::clone(&hooks) };
            runtime.spawn(serve(tcp::adopt(listener)?, options, Arc::clone(&node), Arc::clone(&known)));
        }
        let warned = Arc::clone(&node);
        runtime.spawn(async move { hooks.warn(&*warned).await });
        spawn_thread("integrations", runtime, async move { node.follow(known).await })?;
        Ok(())
    }
}

/// Runs `work` in a new low-priority thread called `name`.
fn spawn_thread(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let spawned = thread.spawn(move || {
        // Announcing a death must not take CPU from the nodes that are still detecting it.
        lower_thread_priority();
        runtime.block_on(work);
    });
    spawned.map(drop)
}
