//! Fuzzes the small files in each of their encodings: keys, tokens, checkpoints, event logs, a peer's state directory
//! and the files of cgroups.
//!
//! The same text goes to the parsers of single lines: the socket table, the supervisor's orders, exit statements, the
//! health warnings of other nodes and the demo's prompt.

use std::io::Write;

use coterie_common::base::log_event::quoted;
use coterie_common::health::warnings::Received;
use coterie_common::identity::proof::Proof;
use coterie_common::net::key_file::read_key;
use coterie_common::net::platform::read_text;
use coterie_common::net::token_file::read_token;
use coterie_common::wire::message::ExitStatement;
use coterie_common::{Address, KeyChange, PublicKey, Timestamp};
use coterie_local_cluster::LogEvent;
use tempfile::NamedTempFile;

pub(crate) fn target(input: &[u8]) {
    let written = NamedTempFile::new().and_then(|mut file| file.write_all(input).map(|()| file));
    let file = written.unwrap_or_else(|error| panic!("cannot write a temporary file: {error}"));
    let _ = (read_key(file.path()), read_token(file.path()));
    coterie_integrations::fuzz::checkpoint(file.path());
    crate::saved_views::check(input);
    coterie_common::net::cpu_watch::fuzz::cgroup_files(&String::from_utf8_lossy(input));
    let Ok(text) = read_text(file.path()) else { return };
    coterie_integrations::fuzz::checkpoint_time(&text);
    check_warning(&text);
    coterie_common::net::fuzz::socket_table_row(&text);
    #[cfg(unix)]
    coterie_supervision::child::fuzz::supervisor_order(&text);
    coterie_peer::tokio_shell::fuzz::state_record(&text);
    coterie_cli::up::fuzz::prompt_line(&text);
    let _ = text.parse::<Proof>();
    check_round_trip::<Address>(&text);
    check_round_trip::<ExitStatement>(&text);
    check_round_trip::<KeyChange>(&text);
    check_round_trip::<PublicKey>(&text);
    let _ = LogEvent::parse(&text).map(|event| event.after(Timestamp::default()));
    // No value can break a line of the event log, or change the next field.
    let line = format!("time role node EVENT value={} next=1", quoted(&text));
    assert!(!line.contains(['\r', '\n']));
    assert!(
        LogEvent::parse(&line).is_some_and(|event| event.get("value") == text && event.get("next") == "1"),
        "{line}"
    );
}

/// A node may pass a warning on, which must not change it.
fn check_warning(text: &str) {
    let received = Received::new(text);
    assert_eq!(received.text, text);
    assert!(text.starts_with(&received.key));
}

fn check_round_trip<T: std::str::FromStr + ToString + PartialEq>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        assert!(value.to_string().parse().ok() == Some(value), "{text:?} changes in a round trip");
    }
}
