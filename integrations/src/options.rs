//! The command-line options of the HTTP server, the DNS server and the hooks, and their validation.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use coterie_common::net::ports::bind_advice;
use coterie_common::net::variables::list_items;
use coterie_common::net::{Authenticator, Failure, tcp};

use crate::consul::ConsulArgs;
use crate::dns::DnsArgs;
use crate::files::managed_file::ManagedFile;
use crate::hooks::death_command::DeathCommand;
use crate::hooks::view_hooks::ViewHooks;
use crate::http::access::{parse_token, share_a_secret};
use crate::http::reload::Reloading;
use crate::http::tls::parse_config;
use crate::listen_address::parse_listen_address;
use crate::runtime::{BoundHttp, Integrations};
use crate::security::Security;

const NOT_ENCRYPTED: &str = "HTTP is not encrypted";
const ADD_CERTIFICATE: &str = "add --http-cert and --http-key";

/// Options for the HTTP server, the DNS server and the hooks.
#[derive(Args, Clone, Debug, Default)]
#[command(group(ArgGroup::new("api_port").args(["http", "consul"]).multiple(true)))]
pub struct IntegrationArgs {
    /// Serve health, metrics, membership and the web page over HTTP [default: off]
    ///
    /// A bare port, such as 8080, binds to 127.0.0.1. Port 0 picks a free port, which the LISTENING log event reports.
    /// Any other than a loopback address needs --http-cert, or --insecure in a cluster without keys. In a secure cluster, a
    /// client needs a token to read the cluster's data.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_HTTP", value_parser = parse_listen_address)]
    #[arg(help_heading = "HTTP")]
    http: Option<SocketAddr>,

    /// Serve only /health, /ready and /metrics at this address [default: off]
    ///
    /// Use it for probes and Prometheus. It serves plain HTTP on any address, also in a secure cluster, and does not
    /// need --http. A bare port binds to 127.0.0.1.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_HTTP_MONITOR", value_parser = parse_listen_address)]
    #[arg(help_heading = "HTTP")]
    http_monitor: Option<SocketAddr>,

    /// PEM file with the certificate chain with which --http and --consul serve HTTPS
    ///
    /// The server's certificate comes first. The node reads this file and --http-key again when they change.
    #[arg(
        long,
        value_name = "FILE",
        env = "COTERIE_HTTP_CERT",
        requires = "api_port",
        requires = "http_key"
    )]
    #[arg(help_heading = "HTTP")]
    http_cert: Option<PathBuf>,

    /// PEM file with the unencrypted private key of --http-cert
    #[arg(long, value_name = "FILE", env = "COTERIE_HTTP_KEY", requires = "http_cert")]
    #[arg(help_heading = "HTTP")]
    http_key: Option<PathBuf>,

    /// File with the bearer token that writes to --http and --consul require
    ///
    /// Without this option, an insecure cluster accepts writes only from this host, and a secure cluster accepts none.
    /// In a secure cluster, reads require this token or --http-read-token; a seed also accepts a named token. The node
    /// reads the file again when it changes.
    #[arg(long, value_name = "FILE", env = "COTERIE_HTTP_TOKEN", requires = "api_port")]
    #[arg(help_heading = "HTTP")]
    http_token: Option<PathBuf>,

    /// File with a bearer token that allows only reads from --http and --consul
    ///
    /// In a secure cluster, give it to dashboards, proxies and Prometheus's service discovery. A write with it gets
    /// status 403. It must differ from --http-token. The node reads the file again when it changes.
    #[arg(long, value_name = "FILE", env = "COTERIE_HTTP_READ_TOKEN", requires = "api_port")]
    #[arg(help_heading = "HTTP")]
    http_read_token: Option<PathBuf>,

    /// File with the address at which `coterie up` accepts commands
    #[arg(long, value_name = "FILE", requires = "http", hide = true)]
    #[arg(help_heading = "HTTP")]
    orders: Option<PathBuf>,

    /// The path of `--socket`, which only a peer has.
    #[arg(skip)]
    socket: Option<PathBuf>,

    #[command(flatten)]
    dns: DnsArgs,

    #[command(flatten)]
    consul: ConsulArgs,

    /// Keep the member list in this file, in /etc/hosts format
    ///
    /// A member's host name is its `name` tag. If the tag is missing or is not a valid host name, the name has the form
    /// peer-10-0-0-7. The node does not overwrite a file that has other content, such as /etc/hosts itself.
    #[arg(long, value_name = "FILE", env = "COTERIE_HOSTS_FILE")]
    #[arg(help_heading = "Hooks")]
    hosts_file: Option<PathBuf>,

    /// Render the Jinja template IN to the file OUT when the view changes; repeatable
    ///
    /// The template receives `epoch`, `members`, `services` and `instances`. Example: haproxy.j2:/etc/haproxy/haproxy.cfg
    #[arg(long, value_name = "IN:OUT", env = "COTERIE_TEMPLATE")]
    #[arg(help_heading = "Hooks")]
    template: Vec<String>,

    /// Run this shell command for each membership change, with the change as JSON on stdin
    ///
    /// The command runs after --hosts-file and --template are written, and is killed after 10 s. A failed command is
    /// retried. After 4 failures, the node skips the change if a newer one is waiting.
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_EVENT")]
    #[arg(help_heading = "Hooks")]
    on_event: Option<String>,

    /// Run this shell command when --template or --hosts-file has written a new text
    ///
    /// Use it to reload a proxy. The command also runs after the node's first write. It is killed after 10 s, and is
    /// retried until it succeeds.
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_FILE_CHANGE")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new(), help_heading = "Hooks")]
    on_file_change: Option<String>,

    /// Run this shell command for each death, with the evidence as JSON on stdin
    ///
    /// Use it to fence a dead member. The command is killed after 60 s. A failed command is retried every second until
    /// it succeeds, and later deaths stay queued. The command may run twice for one death.
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_DEATH")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new(), help_heading = "Hooks")]
    on_death: Option<String>,

    /// Checkpoint file for --on-death [default: on-death in the data directory or the state directory]
    ///
    /// From it, the node runs the command for the deaths that occurred while it was down. The node also writes
    /// FILE.time.
    #[arg(long, value_name = "FILE", env = "COTERIE_ON_DEATH_FILE", requires = "on_death")]
    #[arg(help_heading = "Hooks")]
    on_death_file: Option<PathBuf>,
}

impl IntegrationArgs {
    /// Returns the options of a program that has only `--http-monitor`.
    pub fn with_monitor(http_monitor: Option<SocketAddr>) -> Self {
        IntegrationArgs { http_monitor, ..Self::default() }
    }

    /// Adds a peer's `--socket`.
    #[must_use]
    pub fn with_socket(self, socket: Option<PathBuf>) -> Self {
        IntegrationArgs { socket, ..self }
    }

    /// Fails if an option needs something that only a peer has.
    pub fn check_for_seed(&self) -> Result<(), Failure> {
        self.dns.check_for_seed()
    }

    /// Binds the HTTP and DNS ports and reads the token, the certificate, the templates and the checkpoint.
    pub fn prepare(&self, auth: &Authenticator, is_insecure: bool) -> Result<Integrations, Failure> {
        let security = Security::of_node(auth, is_insecure);
        let templates = self.template.iter().flat_map(|list| split_templates(list)).map(|names| {
            ManagedFile::from_template(names)
                .map_err(|reason| Failure::usage(format!("--template {names}: {reason}")))
        });
        let hosts = self.hosts_file.iter().map(|file| Ok(ManagedFile::hosts(file.clone())));
        let files: Vec<ManagedFile> = hosts.chain(templates).collect::<Result<_, Failure>>()?;
        if self.on_file_change.is_some() && files.is_empty() {
            return Err(Failure::usage("--on-file-change would never run; add --template or --hosts-file"));
        }
        let http = self.bind_http(security)?;
        let file = &self.on_death_file;
        let on_death = self.on_death.as_ref().map(|run| DeathCommand::new(run.clone(), file.clone()));
        let on_death = on_death.transpose().map_err(|reason| {
            let file = file.as_deref().unwrap_or(Path::new("")).display();
            Failure::usage(format!("--on-death-file {file}: {reason}"))
        })?;
        Ok(Integrations::new(
            http,
            self.dns.start(security, self.consul.datacenter())?,
            ViewHooks::new(files, self.on_event.clone()).with_file_command(self.on_file_change.clone()),
            on_death,
        )?)
    }

    /// Binds the HTTP ports. Only a node with `--insecure` may serve the API without TLS beyond the loopback.
    fn bind_http(&self, security: Security) -> Result<BoundHttp, Failure> {
        if let (Some(at), None) = (self.http, &self.http_cert) {
            let remedy =
                format!("{ADD_CERTIFICATE}, or use --http-monitor {at} for health checks and metrics");
            security.check_unprotected(("--http", at), NOT_ENCRYPTED, &remedy)?;
        }
        if let Some(at) = self.http_monitor.filter(|at| at.port() != 0 && Some(*at) == self.http) {
            return Err(Failure::usage(format!(
                "--http-monitor {at}: --http has this address; use another port"
            )));
        }
        let consul = self.consul.settings()?;
        if let Some((at, _)) = &consul {
            if self.http_cert.is_none() {
                security.check_unprotected(("--consul", *at), NOT_ENCRYPTED, ADD_CERTIFICATE)?;
            }
            let others = [("--http", self.http), ("--http-monitor", self.http_monitor)];
            if let Some((option, _)) = others.iter().find(|(_, other)| at.port() != 0 && *other == Some(*at))
            {
                return Err(Failure::usage(format!(
                    "--consul {at}: {option} has this address; use another port"
                )));
            }
        }
        let token = load_token("--http-token", self.http_token.as_deref())?;
        let read_token = load_token("--http-read-token", self.http_read_token.as_deref())?;
        if let (Some(token), Some(read_token)) = (&token, &read_token)
            && share_a_secret(&token.subscribe().borrow(), &read_token.subscribe().borrow())
        {
            return Err(Failure::usage(
                "--http-read-token and --http-token hold the same token; write another secret to one of the files",
            ));
        }
        let mut ports = self.http.iter().chain(consul.iter().map(|(at, _)| at));
        if read_token.is_some() && !ports.any(|at| security.at(at.ip()).needs_token()) {
            tracing::warn!(
                "--http-read-token protects nothing, because an insecure cluster allows reads without a token"
            );
        }
        let tls = self.http_cert.as_deref().zip(self.http_key.as_deref());
        let tls = tls
            .map(|(chain, key)| Reloading::load([("--http-cert", chain), ("--http-key", key)], parse_config));
        let bind = |option: &str, at: SocketAddr| {
            tcp::bind_blocking(at).map_err(|e| {
                Failure::running(format!("{option} {at}: cannot listen: {e}{}", bind_advice(at, &e)))
            })
        };
        #[cfg(not(unix))]
        if self.socket.is_some() {
            return Err(Failure::usage("--socket needs Unix sockets, which this system lacks; use --http"));
        }
        Ok(BoundHttp {
            security,
            #[cfg(unix)]
            socket: self.socket.as_deref().map(bind_socket).transpose()?,
            token,
            read_token,
            is_consul_plain: self.consul.is_plain(),
            tls: tls.transpose().map_err(Failure::usage)?,
            api: self.http.map(|at| bind("--http", at)).transpose()?,
            monitor: self.http_monitor.map(|at| bind("--http-monitor", at)).transpose()?,
            consul: consul
                .map(|(at, settings)| bind("--consul", at).map(|bound| (bound, settings)))
                .transpose()?,
            orders: self.orders.clone(),
        })
    }
}

#[cfg(unix)]
fn bind_socket(path: &Path) -> Result<crate::http::connections::socket::SocketFile, Failure> {
    let bound = crate::http::connections::socket::bind(path);
    bound.map_err(|problem| Failure::running(format!("--socket {}: {problem}", path.display())))
}

/// Reads the token in the file of `option`, if the option is set.
fn load_token(option: &'static str, file: Option<&Path>) -> Result<Option<Reloading<String, 1>>, Failure> {
    file.map(|file| Reloading::load([(option, file)], parse_token)).transpose().map_err(Failure::usage)
}

/// Splits a list of `IN:OUT` pairs. The commas of a single pair belong to its paths.
fn split_templates(list: &str) -> Vec<&str> {
    let items = list_items(list, ',');
    let is_one_pair = list.matches(':').count() == 1 && items.len() > 1;
    if !list.contains(',') || is_one_pair { vec![list] } else { items }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_of_a_single_template_belong_to_its_paths() {
        assert_eq!(split_templates("a:b, c:d,"), ["a:b", "c:d"]);
        assert_eq!(split_templates("a:b,"), ["a:b"]);
        assert_eq!(split_templates("a,1:b, 2"), ["a,1:b, 2"]);
    }
}
