//! Fuzzes the definitions of instances and checks: in the HTTP API, in Consul's API and in the peer's file.

use coterie_integrations::fuzz::{consul_body, registration};

pub(crate) fn target(input: &[u8]) {
    registration(input);
    consul_body(input);
}
