//! Probes over loopback.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_common::net::icmp::Pinger;
use coterie_common::net::{Authenticator, Prober};
use coterie_common::{Address, Effort, Finding, ProbeOrder, RunId, Wire};
use coterie_test_support::DEADLINE;
use tokio::net::TcpSocket;

const TIMEOUT: Duration = Duration::from_millis(300);

fn order(address: Address) -> ProbeOrder {
    ProbeOrder {
        address,
        run_id: RunId::NONE,
        wire: Wire::Native,
        timeout: TIMEOUT,
        connect_timeout: TIMEOUT,
        round_trip: Duration::ZERO,
        round_trip_max: Duration::ZERO,
        effort: Effort::Whole,
    }
}

fn prober(me: Address) -> Prober {
    Prober::new(me, Arc::new(Pinger::new().0), Authenticator::default())
}

/// Returns a listener that never answers. The kernel still completes its connections.
fn mute() -> (TcpListener, Address) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::from(listener.local_addr().unwrap());
    (listener, address)
}

/// Returns a bound socket that does not listen. It refuses connections and keeps other tests off the port.
fn closed_port() -> (TcpSocket, Address) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = Address::from(socket.local_addr().unwrap());
    (socket, address)
}

/// Probes a mute listener until the finding is `Silent` and `is_expected` accepts the number of connections.
///
/// A prober that is scheduled late abstains, and it opens fewer connections, so one attempt does not decide.
async fn probe_until_silent(timeout: Duration, is_expected: impl Fn(usize) -> bool) {
    let mut attempts = Vec::new();
    let repeat = async {
        loop {
            let (listener, address) = mute();
            let order = ProbeOrder { timeout, connect_timeout: timeout, ..order(address) };
            let (finding, ..) = prober(address).probe(order).await;
            listener.set_nonblocking(true).unwrap();
            let opened = std::iter::from_fn(|| listener.accept().ok()).count();
            assert!(matches!(finding, Finding::Silent | Finding::CannotProbe), "{finding}");
            if finding == Finding::Silent && is_expected(opened) {
                return;
            }
            attempts.push((finding, opened));
        }
    };
    let result = tokio::time::timeout(DEADLINE, repeat).await;
    assert!(result.is_ok(), "findings and connections within {timeout:?}: {attempts:?}");
}

#[tokio::test]
async fn mute_listener_is_found_silent() {
    probe_until_silent(TIMEOUT, |opened| opened > 0).await;
}

/// A busy suspect must not get more load. A probe that is too short for retransmissions opens all nine connections.
#[tokio::test]
async fn probe_stops_at_three_silent_connections() {
    for (timeout, expected) in [(Duration::from_millis(700), 3), (Duration::from_millis(300), 9)] {
        probe_until_silent(timeout, |opened| {
            assert!(opened <= expected, "{opened} connections within {timeout:?}");
            opened == expected
        })
        .await;
    }
}

#[tokio::test]
async fn closed_port_is_found_refused() {
    let (_reservation, address) = closed_port();
    let order = ProbeOrder { timeout: DEADLINE, connect_timeout: DEADLINE, ..order(address) };
    assert_eq!(prober(address).probe(order).await.0, Finding::Refused);
}

/// The prober's thread stalls past the timeout. An answer may be waiting unread, so the silence is not evidence.
#[tokio::test]
async fn stalled_prober_abstains() {
    let (_listener, address) = mute();
    let stall = async {
        tokio::task::yield_now().await;
        sleep_thread(TIMEOUT * 3);
    };
    let prober = prober(address);
    let ((finding, ..), ()) = tokio::join!(prober.probe(order(address)), stall);
    assert_eq!(finding, Finding::CannotProbe);
}

/// A process that is killed on a busy host may close its listener long after its links.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn listener_that_closes_after_the_last_connection_is_found_refused() {
    let (reservation, address) = closed_port();
    reservation.set_reuseaddr(true).unwrap();
    let listener = TcpListener::bind(address.socket()).unwrap();
    let close = async {
        tokio::time::sleep(TIMEOUT * 2).await;
        drop(listener);
    };
    let prober = prober(address);
    let order = ProbeOrder { timeout: DEADLINE, ..order(address) };
    let ((finding, ..), ()) = tokio::join!(prober.probe(order), close);
    assert_eq!(finding, Finding::Refused);
}

/// The stall ends just after the connect timeout, so that timer is on time although no connection has started.
#[tokio::test]
async fn stall_before_the_first_connection_is_not_silence() {
    let (_reservation, address) = closed_port();
    let prober = prober(address);
    let probe = async |timeout| {
        let stall = async { sleep_thread(TIMEOUT + Duration::from_millis(10)) };
        let ((finding, ..), ()) =
            tokio::join!(biased; prober.probe(ProbeOrder { timeout, ..order(address) }), stall);
        finding
    };
    assert_eq!(probe(DEADLINE).await, Finding::Refused);
    let without_more_time = probe(TIMEOUT).await;
    assert!(matches!(without_more_time, Finding::CannotProbe | Finding::Refused), "{without_more_time}");
}
