//! Fuzzes the requests of both HTTP APIs. An input is a target and headers on separate lines, a zero byte, and a body.
//!
//! The same input serves as a member's request at `--socket`.

use coterie_integrations::fuzz::{consul_request, http_request};

use crate::stream::text_and_rest;

pub(crate) fn target(input: &[u8]) {
    let (head, body) = text_and_rest(input);
    http_request(&head, body);
    consul_request(&head);
    #[cfg(unix)]
    if let Ok(statement) = coterie_common::net::witness::parse_request(input) {
        assert!(statement.proof.is_some() || !statement.is_authentic(true));
        let _ = statement.is_authentic(false);
        assert_eq!(statement.to_string().parse(), Ok(statement));
    }
}
