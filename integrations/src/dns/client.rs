//! Encodes a service query and decodes its response, for tests and benchmarks.

use hickory_server::proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::{Name, RData, RecordType};

use super::options::DEFAULT_DOMAIN;

/// Returns an SRV query without EDNS for `service` under the default domain. It is empty if the name is invalid.
pub fn service_query(service: &str) -> Vec<u8> {
    let encoded =
        Name::from_labels([service, "service", DEFAULT_DOMAIN].map(str::as_bytes)).and_then(|name| {
            Message::new(0, MessageType::Query, OpCode::Query)
                .add_query(Query::query(name, RecordType::SRV))
                .to_vec()
        });
    encoded.unwrap_or_default()
}

/// Returns the ports of the SRV records in `response`, or `None` if it is malformed or reports a failure.
pub fn service_ports(response: &[u8]) -> Option<Vec<u16>> {
    let message = Message::from_vec(response).ok()?;
    let ports = message.answers.iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => Some(srv.port),
        _ => None,
    });
    matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
        .then(|| ports.collect())
}
