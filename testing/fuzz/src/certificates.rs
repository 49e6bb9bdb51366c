//! Fuzzes the two readers of certificates: that of a node's key, and that of the dates of `--http-cert`.

pub(crate) fn target(input: &[u8]) {
    coterie_common::net::fuzz::certificate(input);
    coterie_integrations::fuzz::certificate_dates(input);
}
