//! The routes under `/v1/health/`.

use axum::response::{IntoResponse, Response};
use coterie_common::Member;
use serde::Serialize;

use super::directory::Subject;
use super::error::ConsulError;
use super::extractors::Name;
use super::filter::Filter;
use super::filter::fields::{CHECK, INSTANCE};
use super::json::{CRITICAL, CheckJson, NodeJson, NodeServiceJson, PASSING, Renderer, WARNING};
use super::parameters::{Parameters, Rendered};
use super::reads::Read;
use super::selection::{Selection, find_node};

/// An instance with its node, and the checks of both.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InstanceJson<'a> {
    node: NodeJson<'a>,
    service: NodeServiceJson<'a>,
    checks: Vec<CheckJson<'a>>,
}

/// Lists the instances of a service. `passing` also omits those that are degraded.
pub(super) async fn service(Name(name): Name, mut read: Read) -> Result<Response, ConsulError> {
    let (name, selection) = (name.to_ascii_lowercase(), Selection::of_instances(&mut read)?);
    let must_pass = read.parameters.flag("passing")?.unwrap_or(false);
    let filter = read.parameters.filter(&INSTANCE)?;
    read.respond(Subject::Service(name.clone()), |renderer, parameters| {
        let instances = selection.instances(renderer, &name).into_iter().filter_map(|(member, endpoint)| {
            let checks = [renderer.node_checks(member), renderer.service_checks(member, endpoint)].concat();
            (!must_pass || checks.iter().all(|check| check.status == PASSING)).then(|| InstanceJson {
                node: renderer.node(member),
                service: renderer.service(member, endpoint),
                checks,
            })
        });
        render_selected(renderer, parameters, &name, &filter, instances)
    })
    .await
}

/// Lists the checks of a service's instances, without those of their nodes.
pub(super) async fn checks(Name(name): Name, mut read: Read) -> Result<Response, ConsulError> {
    let (name, selection) = (name.to_ascii_lowercase(), Selection::of_instances(&mut read)?);
    let filter = read.parameters.filter(&CHECK)?;
    read.respond(Subject::Service(name.clone()), |renderer, parameters| {
        let instances = selection.instances(renderer, &name).into_iter();
        let checks = instances.flat_map(|(member, endpoint)| renderer.service_checks(member, endpoint));
        render_selected(renderer, parameters, &name, &filter, checks)
    })
    .await
}

/// Lists the checks of a node and of its instances.
pub(super) async fn node(Name(name): Name, mut read: Read) -> Result<Response, ConsulError> {
    let selection = Selection::of_nodes(&mut read)?;
    let filter = read.parameters.filter(&CHECK)?;
    read.respond(Subject::Everything, |renderer, parameters| {
        let member = find_node(renderer.directory, &name).filter(|member| selection.has_node(member));
        let checks = member.into_iter().flat_map(|member| all_checks(renderer, member));
        parameters.render(&Vec::from_iter(checks.filter(|it| filter.selects(it))))
    })
    .await
}

/// Lists the checks that have a status.
pub(super) async fn state(Name(status): Name, mut read: Read) -> Result<Response, ConsulError> {
    // Clients offer `unknown` and `maintenance`, which no check has.
    if !["any", PASSING, WARNING, CRITICAL, "unknown", "maintenance"].contains(&status.as_str()) {
        return Err(ConsulError::bad_request(format!(
            "unknown state {status:?}; use any, passing, warning or critical"
        )));
    }
    let selection = Selection::of_nodes(&mut read)?;
    let filter = read.parameters.filter(&CHECK)?;
    read.respond(Subject::Everything, |renderer, parameters| {
        let checks = selection.nodes(renderer.directory).into_iter().flat_map(|it| all_checks(renderer, it));
        let checks = checks.filter(|check| status == "any" || check.status == status);
        parameters.render(&Vec::from_iter(checks.filter(|it| filter.selects(it))))
    })
    .await
}

/// Renders the `results` about `service` that `filter` selects.
fn render_selected(
    renderer: Renderer<'_>,
    parameters: &Parameters,
    service: &str,
    filter: &Filter,
    results: impl Iterator<Item = impl Serialize>,
) -> Rendered {
    let instances = renderer.directory.catalog().endpoints(service).iter();
    match filter.check_patterns(&instances.map(|it| it.instance.id.as_str())) {
        Ok(()) => parameters.render(&Vec::from_iter(results.filter(|it| filter.selects(it)))),
        Err(reason) => {
            Rendered::Other(ConsulError::bad_request(format!("parameter `filter`: {reason}")).into_response())
        }
    }
}

fn all_checks<'a>(renderer: Renderer<'a>, member: &Member) -> Vec<CheckJson<'a>> {
    let mut checks = renderer.node_checks(member);
    for endpoint in renderer.directory.catalog().endpoints_of(member.id) {
        checks.extend(renderer.service_checks(member, endpoint));
    }
    checks
}
