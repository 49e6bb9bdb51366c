//! The handle of a process that is attached to an instance, and the address at which clients reach that process.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::base::clock::entropy;
use coterie_common::base::log_event::hex;
use coterie_common::net::dial::dial;
use coterie_common::net::tcp;
use coterie_common::wire::codec::digest;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::definition::Definition;
use super::error::{RegistrationError, WAIT_TIME_MAX};
use super::id::RegistrationId;
use super::store::Registrations;
use super::table::Departure;

/// How long the peer waits for a connection to a program on its own host.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);

/// The number of a program's addresses that the peer tries.
const TRIED_ADDRESSES_MAX: usize = 8;

/// A process's part in an instance. Dropping it ends that part.
#[derive(Debug)]
pub(crate) struct Attachment {
    store: Registrations,
    pub(crate) id: RegistrationId,
    /// The ID of the process's TTL check.
    pub(crate) check: String,
    departure: Departure,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        // This fails if the process has detached already, or if the peer is stopping.
        let _ = self.store.edit(|table, now| table.detach(now, &self.id, &self.check, self.departure));
        self.store.0.attachments.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Registrations {
    /// Attaches a process to the instance `id`. It waits for the seeds, but never for the file.
    ///
    /// Without a quorum it succeeds after that wait, and the peer keeps trying.
    pub(crate) async fn attach(
        &self,
        id: RegistrationId,
        definition: Definition,
    ) -> Result<Attachment, RegistrationError> {
        let (check, mut decision) = self.edit(|table, now| table.attach(now, &id, definition))?;
        self.0.attachments.fetch_add(1, Ordering::Relaxed);
        // A client that gives up before the answer cannot detach, because it lacks the ID of its check.
        let mut attachment = Attachment { store: self.clone(), id, check, departure: Departure::Orderly };
        if let Ok(Ok(decided)) = timeout(WAIT_TIME_MAX, decision.wait_for(Option::is_some)).await {
            decided.clone().transpose()?;
        }
        attachment.departure = Departure::Crash;
        Ok(attachment)
    }

    /// Ends the part of the process with `check` in order, and waits for the commit.
    pub(crate) async fn detach(&self, id: &RegistrationId, check: &str) -> Result<(), RegistrationError> {
        self.edit(|table, now| table.detach(now, id, check, Departure::Orderly))?;
        let committed = self.0.host.committed(id.as_str().to_owned());
        timeout(WAIT_TIME_MAX, committed).await.map(drop).map_err(|_| RegistrationError::NotCommitted)
    }

    /// Returns the number of attached processes. It takes no lock.
    pub(crate) fn attachment_count(&self) -> usize {
        self.0.attachments.load(Ordering::Relaxed)
    }

    /// Sets the address of an instance that has none, if its program has a network of its own with the addresses `own`.
    /// Fails if the peer finds no address that reaches the program.
    pub(crate) async fn locate(
        &self,
        definition: &mut Definition,
        own: &[IpAddr],
    ) -> Result<(), RegistrationError> {
        if definition.address.is_none() && definition.port != 0 && !own.is_empty() {
            let (peer, _) = self.0.host.addresses().await.ok_or(RegistrationError::Stopping)?;
            let peer = peer.ip();
            // Behind NAT, not even the peer has its advertised address.
            if !peer.is_loopback() && !own.contains(&peer) && tcp::is_local(peer) {
                let found = find_address(peer, own, definition.port).await?;
                definition.address = (found != peer).then(|| found.to_string());
                if found == peer {
                    definition.network = own.iter().copied().filter(|it| !it.is_loopback()).collect();
                    definition.network.sort_unstable();
                }
            }
        }
        Ok(())
    }
}

/// Returns the first address that accepts a connection to `port`: one of the program's `own`, or else the peer's, at which a
/// container can publish its port.
///
/// The connection must come from the peer's address. Otherwise it crosses a network that only this host reaches, such as
/// Docker's default bridge.
async fn find_address(peer: IpAddr, own: &[IpAddr], port: u16) -> Result<IpAddr, RegistrationError> {
    let usable = own.iter().filter(|it| it.is_ipv4() == peer.is_ipv4() && !it.is_loopback());
    let reaches = async |ip: IpAddr| {
        let stream = dial(Address::new(ip, port), CONNECT_TIME_MAX).await.ok()?;
        (stream.local_addr().ok()?.ip() == peer).then_some(ip)
    };
    let tried = usable.copied().take(TRIED_ADDRESSES_MAX).chain([peer]);
    join_all(tried.map(reaches)).await.into_iter().flatten().next().ok_or_else(|| {
        RegistrationError::Refused(format!(
            "the program has a network of its own, and accepts no connection at {} or at an address in the peer's \
             network; listen first, publish the port, or give the instance an address",
            SocketAddr::new(peer, port)
        ))
    })
}

impl Definition {
    /// Returns the ID of an attached instance that has none. Processes share it exactly if they share an address and a port.
    pub(crate) fn default_id(&self) -> String {
        let Definition { service, port, address, .. } = self;
        match (port, address) {
            (0, _) => format!("{service}-{}", hex(&entropy()[..6])),
            (_, None) => format!("{service}-{port}"),
            (_, Some(address)) => format!("{service}-{port}-{}", hex(&digest(address.as_bytes())[..4])),
        }
    }
}
