//! Fuzzes the definitions of instances and checks: in the HTTP API, in Consul's API and in the peer's files.

use coterie_integrations::fuzz::{consul_body, consul_file, registration};

pub(crate) fn target(input: &[u8]) {
    registration(input);
    consul_body(input);
    consul_file(&String::from_utf8_lossy(input));
}
