//! Fuzzes health checks. An input is a check or a URL, a zero byte, and a list of services or an HTTP response.

use coterie_integrations::ShortCheck;
use coterie_supervision::{NetworkCheck, TlsOptions};

use crate::stream::text_and_rest;

pub(crate) fn target(input: &[u8]) {
    let (check, rest) = text_and_rest(input);
    let _ = check.parse::<ShortCheck>().map(|check| check.target());
    let _ = NetworkCheck::tcp(&check, Some(TlsOptions::default()));
    let _ = NetworkCheck::grpc(&check, None);
    coterie_supervision::fuzz::http_exchange(&check, rest);
    coterie_peer::tokio_shell::fuzz::services(&String::from_utf8_lossy(rest), &check);
}
