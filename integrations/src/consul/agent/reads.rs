//! The agent's routes that list this peer's own services and checks. They need no seed, and are empty on a seed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use axum::extract::State;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use coterie_common::{Health, ServiceInstance};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use crate::consul::error::ConsulError;
use crate::consul::extractors::Name;
use crate::consul::filter::fields::{OWN_CHECK, SERVICE};
use crate::consul::json::{
    CRITICAL, EmptyJson, INSTANCE_DRAIN_CHECK, ServiceJson, service_name, service_tags, status,
};
use crate::consul::parameters::Parameters;
use crate::consul::state::ConsulState;
use crate::registrations::check::Check;
use crate::registrations::id::RegistrationId::Node;
use crate::registrations::table::Registration;

/// The default and the maximum of `wait`.
const WAIT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// An instance of this peer.
struct Local {
    instance: ServiceInstance,
    tags: Vec<String>,
    /// `None` for a service of the command line.
    registration: Option<Registration>,
    /// The check of a service of the command line.
    own_check: Option<Check>,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct CheckJson {
    node: String,
    #[serde(rename = "CheckID")]
    check_id: String,
    name: String,
    status: &'static str,
    notes: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    service_tags: Vec<String>,
    r#type: &'static str,
    definition: EmptyJson,
    create_index: u64,
    modify_index: u64,
}

impl CheckJson {
    fn into_registered(self, check: &Check) -> Self {
        CheckJson {
            check_id: check.id().to_owned(),
            name: check.definition.name.clone(),
            status: status(check.measured),
            notes: check.definition.notes.clone(),
            output: check.output.clone(),
            r#type: if check.definition.command.is_some() { "script" } else { check.kind() },
            ..self
        }
    }

    /// Some clients recognise maintenance mode by the name of its check.
    fn into_maintenance(self, check_id: String, name: &str, notes: String) -> Self {
        CheckJson { check_id, name: name.to_owned(), status: CRITICAL, notes, r#type: "maintenance", ..self }
    }
}

impl Local {
    /// Returns all instances of this peer, ordered by ID.
    fn all(state: &ConsulState) -> BTreeMap<String, Local> {
        let Some(store) = state.http.node.registrations() else { return BTreeMap::new() };
        let view = state.http.view().ok();
        let member_tags = view.as_ref().and_then(|view| view.at(state.address())).map(|member| &member.tags);
        let local = |instance: ServiceInstance, member_tags, registration: Option<Registration>| {
            let configured = registration.is_none().then(|| store.find(&instance.id.as_str().into()).ok());
            let own_check = configured.flatten().and_then(|mut it| it.checks.pop());
            (
                instance.id.clone(),
                Local { tags: service_tags(&instance, member_tags), instance, registration, own_check },
            )
        };
        let plain = store.host().advertisement().services.into_iter().map(|(name, service)| {
            local(
                ServiceInstance::new(name, service.port).with_health(service.is_healthy.into()),
                member_tags,
                None,
            )
        });
        // The host's instances include the registered ones, whose later entries replace them.
        let configured = store.host().instances().into_values().map(|instance| local(instance, None, None));
        let registered = store.list().into_iter().map(|it| local(it.instance(), None, Some(it)));
        let mut all = BTreeMap::new();
        all.extend(plain.chain(configured).chain(registered));
        all
    }

    /// Returns one instance. A blocking query calls this after each change, so a registered one copies no others.
    fn find(state: &ConsulState, id: &str) -> Option<Local> {
        let Ok(registration) = state.http.node.registrations()?.get(&id.into()) else {
            return Local::all(state).remove(id);
        };
        let instance = registration.instance();
        Some(Local {
            tags: service_tags(&instance, None),
            instance,
            registration: Some(registration),
            own_check: None,
        })
    }

    fn service(&self) -> Value {
        let mut service = json!(ServiceJson::new(&self.instance, self.tags.clone()));
        if let Some(Registration { definition, .. }) = &self.registration {
            let passing = definition.weight.unwrap_or(1);
            service["Weights"] =
                json!({"Passing": passing, "Warning": definition.degraded_weight.unwrap_or(passing)});
        }
        service
    }

    /// Returns the worst result of the instance's checks and those of its `node`, without holds.
    fn measured_health(&self, node: &Registration) -> Health {
        let Some(registration) = &self.registration else {
            return self.own_check.as_ref().map_or(self.instance.health, |check| check.measured);
        };
        registration
            .checks
            .iter()
            .chain(&node.checks)
            .map(|check| check.measured)
            .max()
            .unwrap_or(Health::Healthy)
    }

    fn checks(&self, node: &str) -> Vec<CheckJson> {
        let (ServiceInstance { id, health, .. }, service) = (&self.instance, service_name(&self.instance));
        let base = CheckJson {
            node: node.to_owned(),
            service_id: id.clone(),
            service_name: service.to_owned(),
            service_tags: self.tags.clone(),
            ..CheckJson::default()
        };
        let Some(registration) = &self.registration else {
            let (check_id, name) = (format!("service:{id}"), format!("Health of {service}"));
            let mut json = CheckJson { status: status(*health), ..base };
            if let Some(check) = &self.own_check {
                json = json.into_registered(check);
            }
            return vec![CheckJson { check_id, name, ..json }];
        };
        let checks = registration.deciding_checks().map(|check| base.clone().into_registered(check));
        let drain = registration.drain_reason.clone().map(|reason| {
            base.clone().into_maintenance(format!("{SERVICE_MAINTENANCE}{id}"), INSTANCE_DRAIN_CHECK, reason)
        });
        checks.chain(drain).collect()
    }
}

fn is_node_draining(state: &ConsulState) -> bool {
    state.http.node.registrations().is_some_and(|store| store.host().advertisement().is_draining)
}

/// Returns the checks of the whole node, with the one that stands for its maintenance mode.
fn node_checks(state: &ConsulState, node: &str) -> Vec<CheckJson> {
    let base = CheckJson { node: node.to_owned(), ..CheckJson::default() };
    let own = state.http.node.registrations().and_then(|store| store.get(&Node).ok()).unwrap_or_default();
    let drain = is_node_draining(state).then(|| {
        let reason = own.drain_reason.clone().unwrap_or_default();
        base.clone().into_maintenance(NODE_MAINTENANCE.to_owned(), "Node Maintenance Mode", reason)
    });
    own.checks.iter().map(|check| base.clone().into_registered(check)).chain(drain).collect()
}

pub(super) async fn services(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    let filter = parameters.filter(&SERVICE)?;
    let services = Local::all(&state).into_iter().map(|(id, it)| (id, it.service()));
    let services: BTreeMap<_, _> = services.filter(|(_, service)| filter.selects(service)).collect();
    Ok(parameters.json(&services))
}

pub(super) async fn checks(
    State(state): State<ConsulState>,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    let filter = parameters.filter(&OWN_CHECK)?;
    let node = state.node_name();
    let of_services = Local::all(&state).into_values().flat_map(|local| local.checks(&node));
    let checks = of_services.chain(node_checks(&state, &node)).filter(|check| filter.selects(check));
    Ok(parameters.json(&checks.map(|check| (check.check_id.clone(), check)).collect::<BTreeMap<_, _>>()))
}

/// Returns one instance. With the `hash` of an earlier answer, waits until the definition differs.
pub(super) async fn service(
    State(state): State<ConsulState>,
    Name(id): Name,
    mut parameters: Parameters,
) -> Result<Response, ConsulError> {
    let known = parameters.text("hash")?;
    let wait = parameters.duration("wait")?.filter(|wait| !wait.is_zero()).unwrap_or(WAIT).min(WAIT_MAX);
    let read = || {
        let service = Local::find(&state, &id)?.service();
        let mut hasher = DefaultHasher::new();
        service.to_string().hash(&mut hasher);
        Some((service, format!("{:x}", hasher.finish())))
    };
    if let Some((known, store)) = known.zip(state.http.node.registrations()) {
        let _permit = state.http.acquire_reader_permit()?;
        let mut changes = store.changes();
        let changed = async {
            while read().is_some_and(|(_, hash)| hash == known) && changes.changed().await.is_ok() {}
        };
        let _ = timeout(wait, changed).await;
    }
    let (mut service, hash) = read().ok_or_else(|| ConsulError::not_found(unknown("ID", &id)))?;
    service["ContentHash"] = json!(hash);
    Ok(([("x-consul-contenthash", hash)], parameters.json(&service)).into_response())
}

fn unknown(key: &str, value: &str) -> String {
    format!("this node has no service with the {key} {value:?}")
}

/// The state of an instance and its node, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Summary {
    Checked(Health),
    Draining,
}

impl Summary {
    fn text(self) -> &'static str {
        match self {
            Summary::Checked(health) => status(health),
            Summary::Draining => "maintenance",
        }
    }

    fn status_code(self) -> StatusCode {
        match self {
            Summary::Checked(Health::Healthy) => StatusCode::OK,
            Summary::Checked(Health::Degraded) => StatusCode::TOO_MANY_REQUESTS,
            Summary::Checked(Health::Unhealthy) | Summary::Draining => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Returns the worst state among the selected instances, and an entry for each.
fn health_of(
    state: &ConsulState,
    is_selected: impl Fn(&ServiceInstance) -> bool,
) -> (Option<Summary>, Vec<Value>) {
    let node = state.node_name();
    let (of_node, is_node_draining) = (node_checks(state, &node), is_node_draining(state));
    let own = state.http.node.registrations().and_then(|store| store.get(&Node).ok()).unwrap_or_default();
    let (mut worst, mut entries) = (None, Vec::new());
    for local in Local::all(state).into_values().filter(|local| is_selected(&local.instance)) {
        let is_draining = is_node_draining || local.instance.is_draining;
        let summary =
            if is_draining { Summary::Draining } else { Summary::Checked(local.measured_health(&own)) };
        let checks: Vec<_> = local.checks(&node).into_iter().chain(of_node.clone()).collect();
        entries
            .push(json!({"AggregatedStatus": summary.text(), "Service": local.service(), "Checks": checks}));
        worst = worst.max(Some(summary));
    }
    (worst, entries)
}

/// Answers with `body`, or with one word if the client asks for text. The status code gives the state too.
fn answer_health(
    mut parameters: Parameters,
    headers: &HeaderMap,
    summary: Result<Summary, String>,
    body: &Value,
) -> Result<Response, ConsulError> {
    let wants_text = match parameters.text("format")?.as_deref() {
        None => headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/plain")),
        Some("text") => true,
        Some("json") => false,
        Some(other) => {
            return Err(ConsulError::bad_request(format!("invalid format={other:?}; use text or json")));
        }
    };
    match summary {
        Ok(summary) if wants_text => {
            Ok((summary.status_code(), [(CONTENT_TYPE, "text/plain")], summary.text()).into_response())
        }
        Ok(summary) => Ok((summary.status_code(), parameters.json(body)).into_response()),
        Err(unknown) if wants_text => Err(ConsulError::not_found(unknown)),
        Err(_) => Ok((StatusCode::NOT_FOUND, parameters.json(body)).into_response()),
    }
}

pub(super) async fn health_by_id(
    State(state): State<ConsulState>,
    Name(id): Name,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ConsulError> {
    let (summary, mut entries) = health_of(&state, |instance| instance.id == id);
    let body = entries
        .pop()
        .unwrap_or_else(|| json!({"AggregatedStatus": CRITICAL, "Service": null, "Checks": null}));
    answer_health(parameters, &headers, summary.ok_or_else(|| unknown("ID", &id)), &body)
}

pub(super) async fn health_by_name(
    State(state): State<ConsulState>,
    Name(name): Name,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ConsulError> {
    let (summary, entries) = health_of(&state, |instance| instance.service.eq_ignore_ascii_case(&name));
    answer_health(parameters, &headers, summary.ok_or_else(|| unknown("name", &name)), &Value::Array(entries))
}
