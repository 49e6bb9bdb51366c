//! The fuzz entry point for DNS.

use std::sync::Arc;

use coterie_common::{Catalog, View};
use tokio::sync::watch;

use super::Responder;
use super::options::Settings;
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
