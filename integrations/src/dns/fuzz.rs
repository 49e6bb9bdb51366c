//! The fuzz entry points for DNS.

use std::net::Ipv4Addr;
use std::sync::Arc;

use coterie_common::{Catalog, View};
use tokio::sync::watch;

use super::options::Settings;
use super::udp::Ends;
use super::{Responder, Transport};
use crate::KnownMembers;

/// Returns a responder for a fixed view and catalog, in the datacenter `dc1`.
pub fn dns_responder(domain: &str, view: View, catalog: Arc<Catalog>) -> Responder {
    let responder =
        Responder::with_settings(Settings { datacenter: "dc1".to_owned(), ..Settings::for_domain(domain) });
    let mut known = KnownMembers::default();
    known.reset(view, Arc::default());
    let leaders = watch::Sender::default().subscribe();
    responder.follow(watch::channel(Some(catalog)).1, watch::channel(known).1, leaders, Box::new(|| None));
    responder
}

/// Returns the UDP response that a client on another host would get to `packet`. Sends nothing.
pub fn dns_response_to_remote(responder: &Responder, packet: &[u8]) -> Option<Vec<u8>> {
    let ends = Ends { client: ([192, 0, 2, 1], 0).into(), asked: Ipv4Addr::LOCALHOST.into() };
    responder.respond_to(ends, packet, Transport::Udp)
}
