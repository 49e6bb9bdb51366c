//! A gossipsub member for `cargo benchmark broadcast`.
//!
//! Usage: `gossipsub-member secure|insecure PORT [PORT_TO_DIAL...]`. All ports are on loopback.
//!
//! Like a member of a secure Coterie cluster, a secure member signs each message with Ed25519, and encrypts with TLS 1.3
//! and ChaCha20-Poly1305. An insecure member does neither.

#[path = "../../src/broadcast/driver.rs"]
mod driver;

use std::error::Error;
use std::time::Duration;

use futures_util::StreamExt;
use libp2p_core::upgrade::Version;
use libp2p_core::{Multiaddr, Transport};
use libp2p_gossipsub::{
    Behaviour, ConfigBuilder, Event, IdentTopic, MessageAuthenticity, PublishError, ValidationMode,
};
use libp2p_identity::Keypair;
use libp2p_swarm::{Swarm, SwarmEvent};

/// The size limit, which fits a payload of 1 MiB with its envelope. The default is 64 KiB.
const TRANSMIT_BYTES_MAX: usize = 2 << 20;

/// The delay of the first heartbeat, which completes the mesh. The default of 5 s would fall into the measurement.
const FIRST_HEARTBEAT: Duration = Duration::from_secs(1);

/// The idle timeout of connections outside the mesh. It exceeds a run, so all cases have the same connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (is_secure, port, others) = match &args[..] {
        [mode, port, others @ ..] if mode == "secure" || mode == "insecure" => {
            (mode == "secure", port, others)
        }
        _ => return Err("usage: gossipsub-member secure|insecure PORT [PORT_TO_DIAL...]".into()),
    };
    let address = |port| format!("/ip4/127.0.0.1/tcp/{port}").parse::<Multiaddr>();
    let topic = IdentTopic::new("all");
    let mut swarm = create_swarm(is_secure)?;
    swarm.behaviour_mut().subscribe(&topic)?;
    swarm.listen_on(address(port)?)?;
    for other in others {
        swarm.dial(address(other)?)?;
    }
    while swarm.behaviour().all_peers().filter(|(_, topics)| !topics.is_empty()).count() < others.len() {
        if let SwarmEvent::OutgoingConnectionError { error, .. } = swarm.select_next_some().await {
            return Err(error.into());
        }
    }

    let (driver, mut numbers) = driver::Driver::start();
    loop {
        tokio::select! {
            number = numbers.recv() => {
                let Some(number) = number else { return Ok(()) };
                match swarm.behaviour_mut().publish(topic.hash(), driver.create_payload(number)) {
                    Ok(_) => {}
                    Err(PublishError::AllQueuesFull(_)) => driver.record_notice(),
                    Err(error) => return Err(error.into()),
                }
            }
            event = swarm.select_next_some() => match event {
                SwarmEvent::Behaviour(Event::Message { message, .. }) => driver.record_delivery(&message.data),
                SwarmEvent::Behaviour(Event::SlowPeer { .. }) => driver.record_notice(),
                _ => {}
            },
        }
    }
}

fn create_swarm(is_secure: bool) -> Result<Swarm<Behaviour>, Box<dyn Error>> {
    let key = Keypair::generate_ed25519();
    let id = key.public().to_peer_id();
    let tcp = libp2p_tcp::tokio::Transport::new(libp2p_tcp::Config::new().nodelay(true)).upgrade(Version::V1);
    let yamux = libp2p_yamux::Config::default();
    let (transport, authenticity, validation) = if is_secure {
        let transport = tcp.authenticate(libp2p_tls::Config::new(&key)?).multiplex(yamux).boxed();
        (transport, MessageAuthenticity::Signed(key), ValidationMode::Strict)
    } else {
        let transport = tcp.authenticate(libp2p_plaintext::Config::new(&key)).multiplex(yamux).boxed();
        (transport, MessageAuthenticity::Author(id), ValidationMode::Permissive)
    };
    let config = ConfigBuilder::default()
        .validation_mode(validation)
        .max_transmit_size(TRANSMIT_BYTES_MAX)
        .heartbeat_initial_delay(FIRST_HEARTBEAT)
        .build()?;
    let options = libp2p_swarm::Config::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT);
    Ok(Swarm::new(transport, Behaviour::new(authenticity, config)?, id, options))
}
