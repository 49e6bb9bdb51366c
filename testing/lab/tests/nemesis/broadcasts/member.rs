//! A Rust member, which is a copy of this test program that runs only `member_process`. `member.py` does the same in
//! Python and over HTTP.
//!
//! A member runs in the lab's directory, and broadcasts until SIGTERM. It then sends a burst and leaves at once.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use coterie::{LocalMember, Messages};
use coterie_common::base::clock::time_including_suspend;
use coterie_local_cluster::directory::seed_list_path;
use tokio::signal::unix::{SignalKind, signal};

/// The variable with the process's name and address, separated by a space.
pub(super) const VARIABLE: &str = "COTERIE_NEMESIS_BROADCASTER";

/// The file with the join token. Only a secure cluster has it.
pub(super) const TOKEN_FILE: &str = "join.token";

/// The number of consecutive messages that include every kind of payload: text or binary, and short or large.
pub(super) const CYCLE: usize = 14;

/// The sizes of the payloads. Members announce a message above 64 KiB instead of forwarding it.
const SHORT_BYTES: usize = 100;
const LARGE_BYTES: usize = 70_000;

const SEND_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the time for a journal.
pub(super) fn now() -> u64 {
    time_including_suspend().as_nanos().try_into().unwrap()
}

fn payload(sender: &str, number: usize) -> Vec<u8> {
    let mut payload = format!("{sender} {number} ").into_bytes();
    let bytes = if number.is_multiple_of(CYCLE / 2) { LARGE_BYTES } else { SHORT_BYTES };
    payload.resize(bytes, if number.is_multiple_of(2) { b'x' } else { 0xff });
    payload
}

/// The main function of a Rust member. It does nothing in an ordinary run of the tests.
#[test]
fn member_process() {
    let Ok(value) = std::env::var(VARIABLE) else { return };
    let (name, address) = value.split_once(' ').unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run(name, address));
}

async fn run(name: &str, address: &str) {
    let journal = File::options().append(true).open(format!("{name}.journal")).unwrap();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let mut join =
        coterie::join(address).seed_list(seed_list_path(Path::new("."))).log_file(format!("{name}.log"));
    if Path::new(TOKEN_FILE).exists() {
        join = join.token_file(TOKEN_FILE);
    }
    let member = join.await.expect("the member joins");
    tokio::spawn(receive(member.messages(), journal.try_clone().unwrap()));
    let mut number = 0;
    while tokio::time::timeout(SEND_INTERVAL, terminate.recv()).await.is_err() {
        send(&member, name, number, &journal).await;
        number += 1;
    }
    for number in number..number + CYCLE {
        send(&member, name, number, &journal).await;
    }
    member.leave().await;
}

async fn send(member: &LocalMember, name: &str, number: usize, journal: &File) {
    let start = now();
    match member.broadcast(payload(name, number)).await {
        Ok(()) => append(journal, start, &format!("accepted {number}")),
        Err(error) => assert_eq!(error, coterie::Error::Away),
    }
}

async fn receive(mut messages: Messages, journal: File) {
    append(&journal, now(), "subscribed");
    while let Some(item) = messages.next_or_missed().await {
        let Ok(delivery) = item else {
            append(&journal, now(), "missed");
            continue;
        };
        let mut words =
            delivery.content.split(|byte| *byte == b' ').map(|word| str::from_utf8(word).unwrap());
        let (sender, number) = (words.next().unwrap(), words.next().unwrap().parse().unwrap());
        assert!(delivery.content == payload(sender, number), "message {number} of {sender} is damaged");
        append(&journal, now(), &format!("delivered {sender} {number}"));
    }
}

fn append(mut journal: &File, time: u64, event: &str) {
    journal.write_all(format!("{time} {event}\n").as_bytes()).unwrap();
}
