//! The routes `/v1/agent/self` and `/v1/agent/members`.

use axum::extract::State;
use axum::response::Response;
use coterie_common::{Address, Member, Role, Tags};
use serde_json::{Value, json};

use super::error::ConsulError;
use super::json::node_id;
use super::parameters::Parameters;
use super::state::ConsulState;

/// The release of Consul that this API claims, marked as Coterie's. Nomad places no service beside an earlier one.
const VERSION: &str = concat!("1.8.0+coterie.", env!("CARGO_PKG_VERSION"));

/// That release and a revision, as Consul's members announce them. Nomad selects features by this tag.
const BUILD: &str = "1.8.0:coterie";

/// The status of a member that is alive.
const ALIVE: u8 = 1;

/// Describes a node as a member of Consul's gossip pool. `consul members` reads its columns from the tags.
fn member_json(
    state: &ConsulState,
    name: &str,
    address: Address,
    member: Option<&Member>,
    role: Role,
) -> Value {
    let id = member.map_or_default(node_id);
    let role = if role == Role::Seed { "consul" } else { "node" };
    let fixed = [
        ("role", role),
        ("dc", state.datacenter()),
        ("id", &id),
        ("segment", ""),
        ("build", BUILD),
        ("vsn", "2"),
    ];
    let mut tags: Tags = member.map_or_default(|member| member.tags.clone());
    tags.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
    json!({
        "Name": name,
        "Addr": address.ip(),
        "Port": address.port(),
        "Tags": tags,
        "Status": ALIVE,
        "ProtocolMin": 1,
        "ProtocolMax": 5,
        "ProtocolCur": 2,
        "DelegateMin": 2,
        "DelegateMax": 5,
        "DelegateCur": 4,
    })
}

/// Describes this node. A peer needs its view, because its name depends on the other members.
pub(super) async fn own(
    State(state): State<ConsulState>,
    parameters: Parameters,
) -> Result<Response, ConsulError> {
    let (role, address) = (state.http.options.role, state.address());
    let view = if role == Role::Peer { Some(state.http.view()?) } else { None };
    let member = view.as_ref().and_then(|view| view.at(address));
    let (name, dns) = (state.node_name(), state.http.options.dns);
    Ok(parameters.json(&json!({
        "Config": {
            "Datacenter": state.datacenter(),
            "NodeName": name,
            "NodeID": member.map_or_default(node_id),
            "Revision": "",
            "Server": role == Role::Seed,
            "Version": VERSION,
        },
        "DebugConfig": {
            "ConnectEnabled": false,
            "DNSPort": dns.map_or(-1, |at| i32::from(at.port())),
            "DNSAddrs": Vec::from_iter(dns.iter().flat_map(|at| [format!("tcp://{at}"), format!("udp://{at}")])),
        },
        "Coord": null,
        "Member": member_json(&state, &name, address, member, role),
        "Stats": { "coterie": { "release": env!("CARGO_PKG_VERSION"), "role": role.lower() } },
        "Meta": member.map_or_default(|member| member.tags.clone()),
    })))
}

/// Lists the members. Seeds are not members.
pub(super) async fn members(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    if parameters.flag("wan")? == Some(true) {
        return Err(
            ConsulError::bad_request("federation is not supported; omit the parameter `wan`").logged()
        );
    }
    if parameters.text("segment")?.is_some_and(|segment| segment != "_all") {
        return Err(ConsulError::bad_request(
            "network segments are not supported; omit the parameter `segment`",
        )
        .logged());
    }
    if parameters.text("filter")?.is_some() {
        return Err(ConsulError::bad_request("this route has no `filter`; use catalog/nodes"));
    }
    let directory = state.directory()?;
    let members = directory.view().members().map(|member| {
        member_json(&state, &directory.names().name(member), member.id.address, Some(member), Role::Peer)
    });
    Ok(parameters.json(&Vec::from_iter(members)))
}
