//! The least that a push of one death can cost: a loop that writes its bytes to as many sockets.

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::net::Failure;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{
    Address, CatalogUpdate, Certainty, Change, Epoch, Event, MemberId, Message, Wire, wire::codec,
};

use super::host::Order;
use super::nodes::Fleet;
use crate::processes::CpuTracker;

/// The number of connections that open at once. It is below the listen backlog.
const BATCH: usize = 120;

/// Returns the mean CPU time of `rounds` loops over `sockets` sockets, with `pause` after each.
///
/// The processes of the light members read these sockets, because the writer pays for waking a reader on its machine.
pub(super) fn measure(
    fleet: &mut Fleet<'_>,
    sockets: u32,
    dead: MemberId,
    rounds: u32,
    pause: Duration,
) -> Result<Duration, Failure> {
    let streams = connect(fleet, sockets)?;
    let epoch = Epoch(dead.incarnation.0 + 1);
    let changes = vec![Change { epoch, event: Event::Died(dead, Certainty::Forgotten) }];
    let push = [
        SessionMessage::Catalog(Arc::new(CatalogUpdate::new(epoch, Vec::new()))),
        SessionMessage::Changes { previous: Epoch(dead.incarnation.0), epoch, changes },
    ];
    let bytes =
        push.map(|message| codec::encode(&Message::Session(message), Wire::Native, dead.address)).concat();
    let round = || -> Result<(), Failure> {
        streams.iter().try_for_each(|mut stream| stream.write_all(&bytes))?;
        sleep_thread(pause);
        Ok(())
    };
    // A seed's sockets are not new either.
    round()?;
    let mut cpu = CpuTracker::new([std::process::id()].into_iter());
    (0..rounds).try_for_each(|_| round())?;
    Ok(cpu.sample().iter().map(|time| time.total).sum::<Duration>() / rounds)
}

fn connect(fleet: &mut Fleet<'_>, count: u32) -> Result<Vec<TcpStream>, Failure> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = Address::from(listener.local_addr()?);
    let mut streams = Vec::new();
    for batch in (0..count).collect::<Vec<_>>().chunks(BATCH) {
        batch.iter().try_for_each(|number| fleet.send(*number, &Order::Receive(*number, address)))?;
        let expected = streams.len() + batch.len();
        fleet.wait("the sockets of the plain loop", |_| {
            streams.extend(listener.incoming().map_while(Result::ok));
            Ok(streams.len() == expected)
        })?;
    }
    streams.iter().try_for_each(|stream| stream.set_nodelay(true))?;
    Ok(streams)
}
