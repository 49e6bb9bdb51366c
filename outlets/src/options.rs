//! What is typed about them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use coterie_common::net::{Failure, Guard, tcp};

use crate::death_command::DeathCommand;
use crate::keeper::Keeper;
use crate::kept_file::KeptFile;
use crate::outlets::{BoundHttp, Outlets};

/// The options about what other programs are told.
#[derive(Args, Clone, Debug)]
pub struct OutletArgs {
    /// Tell over HTTP how this node is, its numbers and the members: at a port of this host, or at an address
    /// [example: 8080]
    #[arg(long, value_name = "[IP:]PORT", env = "COTERIE_HTTP", value_parser = parse_http)]
    http: Option<SocketAddr>,

    /// File with the bearer token that every HTTP write then needs. Without it only programs on this host may write, and
    /// in a secure cluster nobody may
    #[arg(long, value_name = "FILE", env = "COTERIE_HTTP_TOKEN", requires = "http")]
    http_token: Option<PathBuf>,

    /// The file that says where `coterie up` takes orders
    #[arg(long, value_name = "FILE", requires = "http", hide = true)]
    orders: Option<PathBuf>,

    /// Keep the members in this file, as /etc/hosts has them: by their tag `name`, or as peer-10-0-0-7
    #[arg(long, value_name = "FILE", env = "COTERIE_HOSTS_FILE")]
    hosts_file: Option<PathBuf>,

    /// Keep a file made from a template (Jinja) of the members; may be given more than once
    /// [example: haproxy.j2:/etc/haproxy/haproxy.cfg]
    #[arg(long, value_name = "IN:OUT", env = "COTERIE_TEMPLATE", value_delimiter = ',')]
    template: Vec<String>,

    /// Run this command of the shell for each change of the members, and tell it of the change as JSON on its stdin
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_EVENT")]
    on_event: Option<String>,

    /// Run this command of the shell for each death, until it succeeds, with the evidence as JSON on its stdin: to make
    /// sure that the dead do nothing any more
    #[arg(long, value_name = "CMD", env = "COTERIE_ON_DEATH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    on_death: Option<String>,

    /// Keep in this file up to where that is done: else deaths while this node was down are passed over
    #[arg(long, value_name = "FILE", env = "COTERIE_ON_DEATH_FILE", requires = "on_death")]
    on_death_file: Option<PathBuf>,
}

impl OutletArgs {
    /// Binds the port, and reads the token and the templates. Of a closed cluster nothing is told over a network that
    /// anybody may read.
    pub fn prepare(&self, guard: &Guard) -> Result<Outlets, Failure> {
        if let Some(at) = self.http.filter(|at| guard.is_closed() && !at.ip().is_loopback()) {
            return Err(Failure::usage(format!(
                "--http {at}: the cluster is closed, and HTTP is not encrypted: say --http {}, and put a proxy on this \
                 host in front of it that adds TLS and authenticates its clients",
                at.port()
            )));
        }
        let token = self.http_token.as_deref().map(read_token).transpose()?;
        let bind = |at| tcp::bind(at).map_err(|e| Failure::running(format!("--http {at}: {e}")));
        let templates = self.template.iter().map(|names| {
            KeptFile::of_template(names).map_err(|why| Failure::usage(format!("--template {names}: {why}")))
        });
        let hosts = self.hosts_file.iter().map(|file| Ok(KeptFile::of_hosts(file.clone())));
        let files = hosts.chain(templates).collect::<Result<_, Failure>>()?;
        let orders = self.orders.clone();
        let http = self.http.map(bind).transpose()?.map(|listener| BoundHttp { listener, token, orders });
        let file = &self.on_death_file;
        let on_death = self.on_death.as_ref().map(|run| DeathCommand::new(run.clone(), file.clone()));
        let on_death = on_death.transpose().map_err(|why| {
            let file = file.as_deref().unwrap_or(Path::new("")).display();
            Failure::usage(format!("--on-death-file {file}: {why}"))
        })?;
        Ok(Outlets::new(http, Keeper::new(files, self.on_event.clone()), on_death))
    }
}

fn read_token(file: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(file);
    let text = text.map_err(|e| Failure::usage(format!("{}: {e}", file.display())))?;
    match text.trim() {
        "" => Err(Failure::usage(format!("{}: holds no token", file.display()))),
        token => Ok(token.to_owned()),
    }
}

/// A port is one of this host alone; 0 is any that is free.
fn parse_http(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(port) => Ok(([127, 0, 0, 1], port).into()),
        Err(_) => text.parse().map_err(|_| format!("{text:?} is neither a port nor `ip:port`")),
    }
}
