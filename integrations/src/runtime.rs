//! All that tells other programs of one node, in threads beside the node's own.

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

/// What was asked for, checked and bound, so that what is wrong is said before the node starts.
#[derive(Debug)]
pub struct Outlets {
    http: Option<BoundHttp>,
    keeper: Keeper,
    on_death: Option<DeathCommand>,
}

/// HTTP that is not served yet.
#[derive(Debug)]
pub(crate) struct BoundHttp {
    pub(crate) listener: Bound,
    /// The bearer token that writes need.
    pub(crate) token: Option<String>,
    /// The file that says where orders go.
    pub(crate) orders: Option<PathBuf>,
}

impl Outlets {
    pub(crate) fn new(http: Option<BoundHttp>, keeper: Keeper, on_death: Option<DeathCommand>) -> Self {
        Outlets { http, keeper, on_death }
    }

    /// Where it is asked over HTTP, if it is.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http.as_ref().and_then(|http| http.listener.local_addr().ok())
    }

    /// Tells of `node`, which speaks with other nodes at `local`, for as long as this process lives.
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
            // In a thread apart from HTTP: a slow disk is to hold up nobody who asks.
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

/// Does this work in a thread of this name.
fn run_aside(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    let spawned = thread.spawn(move || {
        // What is told of a death must not hold up the nodes that are still finding it out.
        give_way();
        runtime.block_on(work);
    });
    spawned.map(drop)
}
