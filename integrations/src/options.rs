//! The command-line options of the HTTP server and the hooks, and their validation.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use coterie_common::net::{Authenticator, Failure, tcp};

use crate::files::managed_file::ManagedFile;
use crate::hooks::death_command::DeathCommand;
use crate::hooks::view_hooks::ViewHooks;
use crate::runtime::{BoundHttp, Integrations};

/// Options for the HTTP server and the hooks.
#[derive(Args, Clone, Debug)]
pub struct IntegrationArgs {
    /// Serve health, metrics, membership and the web page over HTTP [default: off]
    ///
    /// A bare port, such as 8080, binds to 127.0.0.1. Port 0 picks a free port, which the LISTENING log event reports.
    /// In a secure cluster the address must be a loopback address.
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_HTTP", value_parser = parse_http)]
    #[arg(help_heading = "HTTP")]
    http: Option<SocketAddr>,

    /// File with the bearer token that HTTP writes require
    ///
    /// Without this option, an insecure cluster accepts writes only from this host, and a secure cluster accepts none.
    #[arg(long, value_name = "FILE", env = "COTERIE_HTTP_TOKEN", requires = "http")]
    #[arg(help_heading = "HTTP")]
    http_token: Option<PathBuf>,

    /// File with the address at which `coterie up` accepts commands
    #[arg(long, value_name = "FILE", requires = "http", hide = true)]
    #[arg(help_heading = "HTTP")]
    orders: Option<PathBuf>,

    /// Keep the member list in this file, in /etc/hosts format
    ///
    /// A member's host name is its `name` tag. If the tag is missing or is not a valid host name, the name has the form
    /// peer-10-0-0-7. The node does not overwrite a file that has other content, such as /etc/hosts itself.
    #[arg(long, value_name = "FILE", env = "COTERIE_HOSTS_FILE")]
    #[arg(help_heading = "Hooks")]
    hosts_file: Option<PathBuf>,

    /// Render the Jinja template IN to the file OUT when the view changes; repeatable
    ///
    /// The template receives `epoch` and `members`. Example: haproxy.j2:/etc/haproxy/haproxy.cfg
    #[arg(long, value_name = "IN:OUT", env = "COTERIE_TEMPLATE", value_delimiter = ',')]
    #[arg(help_heading = "Hooks")]
    template: Vec<String>,

    /// Run this shell command for each membership change, with the change as JSON on stdin
    ///
    /// The command runs after --hosts-file and --template are written, and is killed after 10 s. A failed command is
    /// retried. After 4 failures, the node skips the change if a newer one is waiting.
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_EVENT")]
    #[arg(help_heading = "Hooks")]
    on_event: Option<String>,

    /// Run this shell command for each death, with the evidence as JSON on stdin
    ///
    /// Use it to fence a dead member. The command is killed after 60 s. A failed command is retried every second until
    /// it succeeds, and later deaths stay queued. The command may run twice for one death.
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_DEATH")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new(), help_heading = "Hooks")]
    on_death: Option<String>,

    /// Checkpoint file for --on-death
    ///
    /// Without it, the command does not run for deaths that occur while this node is down. The node also writes
    /// FILE.time.
    #[arg(long, value_name = "FILE", env = "COTERIE_ON_DEATH_FILE", requires = "on_death")]
    #[arg(help_heading = "Hooks")]
    on_death_file: Option<PathBuf>,
}

impl IntegrationArgs {
    /// Binds the HTTP port and reads the token, the templates and the checkpoint.
    ///
    /// A secure cluster may serve HTTP only on loopback, because HTTP is not encrypted.
    pub fn prepare(&self, auth: &Authenticator) -> Result<Integrations, Failure> {
        if let Some(at) = self.http.filter(|at| auth.is_secure() && !at.ip().is_loopback()) {
            return Err(Failure::usage(format!(
                "--http {at}: HTTP is not encrypted, so a secure cluster serves it only on loopback; use --http {} \
                 behind a proxy on this host that adds TLS and authenticates its clients",
                at.port()
            )));
        }
        let token = self.http_token.as_deref().map(read_token).transpose()?;
        let bind =
            |at| tcp::bind(at).map_err(|e| Failure::running(format!("--http {at}: cannot listen: {e}")));
        let templates = self.template.iter().map(|names| {
            ManagedFile::from_template(names)
                .map_err(|reason| Failure::usage(format!("--template {names}: {reason}")))
        });
        let hosts = self.hosts_file.iter().map(|file| Ok(ManagedFile::hosts(file.clone())));
        let files = hosts.chain(templates).collect::<Result<_, Failure>>()?;
        let orders = self.orders.clone();
        let http = self.http.map(bind).transpose()?.map(|listener| BoundHttp { listener, token, orders });
        let file = &self.on_death_file;
        let on_death = self.on_death.as_ref().map(|run| DeathCommand::new(run.clone(), file.clone()));
        let on_death = on_death.transpose().map_err(|reason| {
            let file = file.as_deref().unwrap_or(Path::new("")).display();
            Failure::usage(format!("--on-death-file {file}: {reason}"))
        })?;
        Ok(Integrations { http, view_hooks: ViewHooks::new(files, self.on_event.clone()), on_death })
    }
}

fn read_token(file: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(file);
    let text = text.map_err(|e| Failure::usage(format!("--http-token {}: {e}", file.display())))?;
    match text.trim() {
        "" => Err(Failure::usage(format!(
            "--http-token {}: the file is empty; write a secret token to it",
            file.display()
        ))),
        token => Ok(token.to_owned()),
    }
}

/// Parses the value of `--http`. A bare port binds to 127.0.0.1, and port 0 picks a free port.
fn parse_http(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(port) => Ok(([127, 0, 0, 1], port).into()),
        Err(_) => text.parse().map_err(|_| format!("expected PORT or IP:PORT, got {text:?}")),
    }
}
