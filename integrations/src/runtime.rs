//! Starts a node's integrations in threads separate from the node's own.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coterie_common::Role;
use coterie_common::net::platform::lower_thread_priority;
use coterie_common::net::tcp::{self, Bound};
use coterie_common::net::{Authenticator, Failure};
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use crate::consul::{ConsulCounters, ConsulSettings};
use crate::dns::DnsServer;
use crate::hooks::command::RunningHooks;
use crate::hooks::death_command::DeathCommand;
use crate::hooks::health::HookHealth;
use crate::hooks::view_hooks::ViewHooks;
use crate::http::access::Port;
use crate::http::certificate::{Certificate, warn_of_expiry};
use crate::http::connections::Server;
use crate::http::phase::{Dispatcher, Phase};
use crate::http::reload::Reloading;
use crate::http::state::{HttpOptions, HttpState};
use crate::known::KnownMembers;
use crate::metrics::IntegrationMetrics;
use crate::node::NodeApi;
use crate::security::Security;

/// The configured integrations, validated and bound but not started. Errors thus surface before the node starts.
///
/// The HTTP listeners already answer `/health`, and the DNS server answers SERVFAIL.
#[derive(Debug)]
pub struct Integrations {
    http: Option<RunningHttp>,
    dns: Option<DnsServer>,
    view_hooks: ViewHooks,
    on_death: Option<DeathCommand>,
}

/// The HTTP listeners, which are bound but not serving yet, and their files.
#[derive(Debug)]
pub(crate) struct BoundHttp {
    pub(crate) security: Security,
    /// The listener of `--http`.
    pub(crate) api: Option<Bound>,
    /// The listener of `--socket`.
    #[cfg(unix)]
    pub(crate) socket: Option<crate::http::connections::socket::SocketFile>,
    /// The listener of `--http-monitor`.
    pub(crate) monitor: Option<Bound>,
    /// The listener of `--consul`.
    pub(crate) consul: Option<(Bound, ConsulSettings)>,
    pub(crate) token: Option<Reloading<String, 1>>,
    pub(crate) read_token: Option<Reloading<String, 1>>,
    pub(crate) tls: Option<Reloading<Certificate, 2>>,
    /// Whether `--consul` serves plain HTTP despite `tls`.
    pub(crate) is_consul_plain: bool,
    /// The file with the address at which `coterie up` accepts commands.
    pub(crate) orders: Option<PathBuf>,
}

/// The thread that serves HTTP.
#[derive(Debug)]
struct RunningHttp {
    security: Security,
    /// The address of `--http`.
    api: Option<SocketAddr>,
    has_socket: bool,
    /// The address of `--http-monitor`.
    monitor: Option<SocketAddr>,
    /// The address of `--consul`, and the runtime that serves it.
    consul: Option<(SocketAddr, Handle)>,
    consul_counters: Arc<ConsulCounters>,
    runtime: Handle,
    phase: watch::Sender<Phase>,
    token: Option<watch::Receiver<String>>,
    read_token: Option<watch::Receiver<String>>,
    certificate: Option<watch::Receiver<Certificate>>,
    orders: Option<PathBuf>,
}

impl BoundHttp {
    /// Starts the thread that serves the listeners, if there are any.
    fn spawn(self) -> io::Result<Option<RunningHttp>> {
        #[cfg(unix)]
        let has_socket = self.socket.is_some();
        #[cfg(not(unix))]
        let has_socket = false;
        if self.api.is_none() && !has_socket && self.monitor.is_none() && self.consul.is_none() {
            return Ok(None);
        }
        let runtime = spawn_integrations_thread()?;
        let _inside = runtime.enter();
        let phase = watch::Sender::default();
        let dispatcher = Dispatcher::new(phase.subscribe());
        let api = self.api.as_ref().map(Bound::local_addr).transpose()?;
        let monitor = self.monitor.as_ref().map(Bound::local_addr).transpose()?;
        if let Some(listener) = self.api {
            let tls = self.tls.as_ref().map(Reloading::subscribe);
            let port = if tls.is_some() { Port::Https } else { Port::Http };
            let dispatcher = dispatcher.with_background(runtime.clone());
            // A client must stop its work if its renewal is late.
            let connections = spawn_thread("http")?;
            let _inside = connections.enter();
            let security = self.security.at(listener.local_addr()?.ip());
            connections.spawn(Server { port, security, tls, dispatcher }.run(tcp::adopt(listener)?));
        }
        #[cfg(unix)]
        if let Some(socket) = self.socket {
            let connections = spawn_thread("socket")?;
            let _inside = connections.enter();
            let dispatcher = dispatcher.with_background(runtime.clone());
            connections.spawn(crate::http::connections::socket::serve(dispatcher, self.security, socket)?);
        }
        if let Some(listener) = self.monitor {
            tracing::info!("--http-monitor listens at {}", listener.local_addr()?);
            let security = self.security.at(listener.local_addr()?.ip());
            runtime.spawn(
                Server { port: Port::Monitor, security, tls: None, dispatcher }.run(tcp::adopt(listener)?),
            );
        }
        let mut consul = None;
        let consul_counters = Arc::<ConsulCounters>::default();
        if let Some((listener, settings)) = self.consul {
            tracing::info!("--consul listens at {}", listener.local_addr()?);
            // Proxies must not wait for a thread of low priority to learn of a death, and a late update fails a TTL check.
            let runtime = spawn_thread("consul")?;
            let _inside = runtime.enter();
            consul = Some((listener.local_addr()?, runtime.clone()));
            let api = settings.start(phase.subscribe(), Arc::clone(&consul_counters));
            let dispatcher = Dispatcher::for_foreign_api(phase.subscribe(), api);
            let tls = self.tls.as_ref().filter(|_| !self.is_consul_plain).map(Reloading::subscribe);
            let port = if tls.is_some() { Port::Https } else { Port::Http };
            let security = self.security.at(listener.local_addr()?.ip());
            runtime.spawn(Server { port, security, tls, dispatcher }.run(tcp::adopt(listener)?));
        }
        let token = self.token.as_ref().map(Reloading::subscribe);
        let read_token = self.read_token.as_ref().map(Reloading::subscribe);
        for token in [self.token, self.read_token].into_iter().flatten() {
            runtime.spawn(token.follow());
        }
        let certificate = self.tls.as_ref().map(Reloading::subscribe);
        if let Some(tls) = self.tls {
            runtime.spawn(tls.follow());
        }
        Ok(Some(RunningHttp {
            security: self.security,
            api,
            has_socket,
            monitor,
            consul,
            consul_counters,
            runtime: runtime.clone(),
            phase,
            token,
            read_token,
            certificate,
            orders: self.orders,
        }))
    }
}

impl RunningHttp {
    /// Warns of each port that would refuse every request for the cluster's data. The node's other ports still work.
    fn warn_of_closed_ports(&self, role: Role) {
        let accepts_named_tokens = role == Role::Seed && self.security == Security::Secure;
        if self.token.is_some() || self.read_token.is_some() || accepts_named_tokens {
            return;
        }
        for (option, at) in [("--http", self.api), ("--consul", self.consul.as_ref().map(|(at, _)| *at))] {
            if let Some(at) = at.filter(|at| self.security.at(at.ip()).needs_token()) {
                tracing::warn!(
                    "{option} {at} refuses every request under /v1/, because clients need a token and this node has \
                     none; add --http-read-token for reads, or --http-token for reads and writes{}",
                    self.security.opt_out()
                );
            }
        }
    }
}

impl Integrations {
    pub(crate) fn new(
        http: BoundHttp,
        dns: Option<DnsServer>,
        view_hooks: ViewHooks,
        on_death: Option<DeathCommand>,
    ) -> io::Result<Self> {
        Ok(Integrations { http: http.spawn()?, dns, view_hooks, on_death })
    }

    /// The name of the checkpoint of `--on-death` in a node's directory.
    pub const CHECKPOINT_FILE: &str = "on-death";

    /// Makes `file` the checkpoint of `--on-death`, unless `--on-death-file` names another.
    pub fn set_default_checkpoint(&mut self, file: &Path) -> Result<(), Failure> {
        let used = self.on_death.as_mut().map_or(Ok(()), |hook| hook.use_file(file.to_owned()));
        used.map_err(|reason| Failure::usage(format!("--on-death-file {}: {reason}", file.display())))
    }

    /// Returns the address of `--http`, if that option is set.
    pub fn http(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.api
    }

    /// Returns the address of `--http-monitor`, if that option is set.
    pub fn http_monitor(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.monitor
    }

    /// Returns the address of `--consul`, if that option is set.
    pub fn consul(&self) -> Option<SocketAddr> {
        Some(self.http.as_ref()?.consul.as_ref()?.0)
    }

    /// Returns the address of `--dns`, if that option is set.
    pub fn dns(&self) -> Option<SocketAddr> {
        self.dns.as_ref().map(DnsServer::address)
    }

    /// Returns whether an integration passes the services of other members on to its clients.
    pub fn reads_services(&self) -> bool {
        let has_socket = self.http.as_ref().is_some_and(|http| http.has_socket);
        has_socket
            || self.http().is_some()
            || self.consul().is_some()
            || self.dns.is_some()
            || !self.view_hooks.is_idle()
    }

    /// Runs `work`, during which the node waits for something that `cause` describes.
    ///
    /// Meanwhile the HTTP listeners answer `/health` and `/metrics` with status 200, and other paths with status 503
    /// and the cause. Every client can read the cause, so it must contain no secret.
    pub async fn serve_while_starting<T>(
        &self,
        cause: watch::Receiver<String>,
        work: impl Future<Output = T>,
    ) -> T {
        let Some(http) = &self.http else { return work.await };
        http.phase.send_replace(Phase::Waiting(cause));
        let result = work.await;
        http.phase.send_replace(Phase::Opening);
        result
    }

    /// Starts the integrations for `node`, whose cluster address is `local`. They run until the process exits.
    pub fn start(
        self,
        role: Role,
        local: SocketAddr,
        auth: Authenticator,
        node: Arc<dyn NodeApi>,
    ) -> Result<RunningHooks, Failure> {
        if self.http.is_none() && self.dns.is_none() && self.view_hooks.is_idle() && self.on_death.is_none() {
            return Ok(RunningHooks::default());
        }
        if let Some(http) = &self.http {
            http.warn_of_closed_ports(role);
        }
        let known = Arc::new(watch::Sender::new(KnownMembers::default()));
        let hooks = Arc::new(HookHealth::default());
        let consul_runtime = self.http.as_ref().and_then(|http| Some(http.consul.as_ref()?.1.clone()));
        let has_hooks = !self.view_hooks.is_idle() || self.on_death.is_some();
        // A command inherits its thread's priority, and must meet its timeout on a busy host too. Each of these threads also
        // blocks on the disk, so it serves nothing else.
        if !self.view_hooks.is_idle() {
            spawn_thread("keeper")?.spawn(self.view_hooks.follow(known.subscribe(), Arc::clone(&hooks)));
        }
        if let Some(command) = self.on_death {
            let work = command.follow(auth.clone(), Arc::clone(&node), known.subscribe(), Arc::clone(&hooks));
            spawn_thread("on-death")?.spawn(work);
        }
        let dns_runtime = self.dns.as_ref().map(|dns| dns.serve(&node, known.subscribe()));
        // DNS, `--consul` and the hooks must not wait for a thread of low priority to learn of a death.
        let urgent_runtime = match dns_runtime.or(consul_runtime) {
            None if has_hooks => Some(spawn_thread("view")?),
            runtime => runtime,
        };
        let runtime = match self.http {
            Some(RunningHttp {
                runtime,
                phase,
                token,
                read_token,
                certificate,
                orders,
                consul_counters: consul,
                ..
            }) => {
                if let Some(certificate) = certificate.clone() {
                    runtime.spawn(warn_of_expiry(certificate, Arc::clone(&node)));
                }
                let dns = self.dns.as_ref().map_or_default(DnsServer::counters);
                let metrics =
                    Box::new(IntegrationMetrics { hooks: Arc::clone(&hooks), dns, consul, certificate });
                let dns = self.dns.as_ref().map(DnsServer::address);
                let options = HttpOptions { role, local, dns, token, read_token, orders, auth, metrics };
                let state = HttpState::new(options, Arc::clone(&node), Arc::clone(&known));
                if role == Role::Peer {
                    runtime.spawn(state.refusals.clone().warn(Arc::clone(&node)));
                }
                phase.send_replace(Phase::Running(state));
                runtime
            }
            None => urgent_runtime.clone().map_or_else(spawn_integrations_thread, Ok)?,
        };
        let (warned, commands) = (Arc::clone(&node), hooks.commands.clone());
        runtime.spawn(async move { hooks.warn(&*warned).await });
        urgent_runtime.unwrap_or(runtime).spawn(async move { node.follow(known).await });
        Ok(commands)
    }
}

/// Starts the thread of low priority that produces the HTTP responses.
fn spawn_integrations_thread() -> io::Result<Handle> {
    // Announcing a death must not take CPU from the nodes that are still detecting it.
    spawn_runtime("integrations", lower_thread_priority)
}

/// Starts a thread called `name` that keeps the normal priority.
fn spawn_thread(name: &str) -> io::Result<Handle> {
    spawn_runtime(name, || {})
}

/// Starts a thread that calls `prepare`, and then runs the tasks of the returned runtime until the process exits.
fn spawn_runtime(name: &str, prepare: fn()) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        prepare();
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}
