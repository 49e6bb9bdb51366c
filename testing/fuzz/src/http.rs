//! Fuzzes the requests of both HTTP APIs. An input is a target and headers on separate lines, a zero byte, and a body.

use coterie_integrations::fuzz::{consul_request, http_request};

use crate::stream::text_and_rest;

pub(crate) fn target(input: &[u8]) {
    let (head, body) = text_and_rest(input);
    http_request(&head, body);
    consul_request(&head);
}
