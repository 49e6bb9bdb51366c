//! `benchmark broadcast-member`: one member's process, which connects the driver to Coterie, Serf or NATS.

mod library;
mod nats;
mod serf;

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;

use clap::Subcommand;
use coterie_common::net::Failure;

/// The system that a member of `benchmark broadcast` uses.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum Member {
    /// Join a cluster with the library
    Coterie {
        /// The seed list
        seed_list: PathBuf,
        /// The join token of a secure cluster
        token_file: Option<PathBuf>,
    },
    /// Connect to a Serf agent
    Serf {
        /// The agent's RPC port on loopback
        port: u16,
    },
    /// Connect to a NATS server
    Nats {
        /// The server's port on loopback
        port: u16,
    },
}

impl Member {
    /// Runs the member until its stdin ends.
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Member::Coterie { seed_list, token_file } => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(library::run(seed_list, token_file)).map_err(io::Error::other)?;
            }
            Member::Serf { port } => serf::run(&connect(port)?)?,
            Member::Nats { port } => nats::run(connect(port)?)?,
        }
        Ok(())
    }
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
