//! Converts Consul's service and check definitions, with Consul's defaults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::CHECK_OUTPUT_BYTES_MAX;
use coterie_common::{ConsulFields, Health, TaggedAddress};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::fields::{Fields, Invalid, is_unset};
use super::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use crate::consul::json::{CRITICAL, PASSING, WARNING};
use crate::registrations::definition::{CheckDefinition, Definition, Time};
use crate::registrations::id::RegistrationId;

/// Consul raises a shorter interval to this one.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Consul raises a shorter `DeregisterCriticalServiceAfter` to this one. Programs rely on that time to start.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);

/// Consul's timeout for a check that names none.
const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Consul's client sets these headers of a check itself, as ours does.
const FRAMING_HEADERS: [&str; 3] = ["connection", "content-length", "transfer-encoding"];

type Object = Map<String, Value>;

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::consul) enum Source {
    Request,
    File { allows_scripts: bool },
}

/// The values of one header.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a list of strings for each header")]
enum HeaderValues {
    One(String),
    Many(Vec<String>),
}

/// Parses the body of `agent/service/register` into an ID and a definition.
pub(in crate::consul) fn parse_service(body: &[u8]) -> Result<(String, Definition), Invalid> {
    service_of(Fields::parse(body)?, Source::Request)
}

/// Converts the fields of a service into an ID and a definition.
pub(in crate::consul) fn service_of(
    mut fields: Fields,
    source: Source,
) -> Result<(String, Definition), Invalid> {
    let name = fields.text("Name")?.ok_or("the field Name is missing; it names the service")?;
    let id = fields.text("ID")?.unwrap_or_else(|| name.clone());
    if fields.text("Kind")?.is_some_and(|kind| kind != "typical") {
        return Err(Invalid::unsupported("Kind", "Coterie has no service mesh and no gateways"));
    }
    fields.refuse(&["Connect", "Proxy"], "Coterie has no service mesh")?;
    fields.refuse(&["SocketPath"], "an instance listens on a port; use Address and Port")?;
    fields.refuse(&["Ports"], "an instance has one port; register an instance for each port")?;
    // Consul ignores the case of a name when it looks up a service.
    let service = name.to_ascii_lowercase();
    let consul = ConsulFields {
        spelling: (name != service).then(|| name.clone()),
        enable_tag_override: fields.take("EnableTagOverride")?,
        tagged_addresses: parse_tagged_addresses(fields.take("TaggedAddresses")?)?,
    };
    let (weight, degraded_weight) = parse_weights(fields.take("Weights")?, source)?;
    let metadata: BTreeMap<String, Option<String>> = fields.take("Meta")?;
    let given = [fields.take::<Option<Object>>("Check")?].into_iter().chain(fields.take::<Vec<_>>("Checks")?);
    let definition = Definition {
        service,
        port: fields.take("Port")?,
        address: fields.text("Address")?,
        tags: fields.take("Tags")?,
        metadata: metadata.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect(),
        weight,
        degraded_weight,
        checks: parse_checks_of(&id, &name, given.flatten(), source)?,
        consul: (consul != ConsulFields::default()).then(|| Arc::new(consul)),
        network: Vec::new(),
    };
    finish(fields)?;
    Ok((id, definition))
}

/// Parses the body of `agent/check/register` into its owner and a definition.
pub(in crate::consul) fn parse_single_check(
    body: &[u8],
) -> Result<(RegistrationId, CheckDefinition), Invalid> {
    single_check_of(Fields::parse(body)?, Source::Request)
}

/// Converts the fields of a check outside a service into its owner and a definition.
pub(in crate::consul) fn single_check_of(
    mut fields: Fields,
    source: Source,
) -> Result<(RegistrationId, CheckDefinition), Invalid> {
    let (id, instance) = (fields.text("ID")?, fields.text("ServiceID")?);
    let mut check = parse_check(fields, id, source)?;
    if check.name.is_empty() && (source == Source::Request || check.id.is_empty()) {
        return Err("the field Name is missing; it names the check".into());
    }
    if check.id.is_empty() {
        check.id = check_id(check.name.clone())?;
    }
    Ok((instance.map_or(RegistrationId::Node, RegistrationId::Instance), check))
}

/// Converts the fields of a check within a service. Its ID and its name may be empty.
pub(in crate::consul) fn inner_check_of(
    mut fields: Fields,
    source: Source,
) -> Result<CheckDefinition, Invalid> {
    // The check belongs to its service, whichever one the field names.
    fields.text("ServiceID")?;
    let id = if source == Source::Request { None } else { fields.text("ID")? };
    parse_check(fields, id, source)
}

/// Parses the body of `agent/check/update` into a health and an output.
pub(in crate::consul) fn parse_report(body: &[u8]) -> Result<(Health, String), Invalid> {
    let mut fields = Fields::parse(body)?;
    let report = (parse_status(&fields.take::<String>("Status")?)?, fields.take("Output")?);
    fields.finish().map(|()| report)
}

fn parse_status(status: &str) -> Result<Health, Invalid> {
    match status {
        PASSING => Ok(Health::Healthy),
        WARNING => Ok(Health::Degraded),
        CRITICAL => Ok(Health::Unhealthy),
        _ => Err(Invalid::field(
            "Status",
            format_args!("expected {PASSING}, {WARNING} or {CRITICAL}, got {status:?}"),
        )),
    }
}

/// Returns the weights of a healthy and of a degraded instance.
fn parse_weights(weights: Option<Object>, source: Source) -> Result<(Option<u16>, Option<u16>), Invalid> {
    let Some(weights) = weights.filter(|weights| !weights.is_empty()) else { return Ok((None, None)) };
    let mut fields = Fields::new(weights)?;
    let mut take = |name| {
        Ok::<_, Invalid>(fields.take::<Option<u16>>(name)?.unwrap_or((source != Source::Request).into()))
    };
    let (passing, warning) = (take("Passing")?, take("Warning")?);
    fields.finish().map(|()| (Some(passing), Some(warning)))
}

/// Some encoders write an empty map as `[]`, and a missing address as `null`.
fn parse_tagged_addresses(given: Value) -> Result<BTreeMap<String, TaggedAddress>, Invalid> {
    let invalid = |error: serde_json::Error| Invalid::field("TaggedAddresses", error);
    let given: BTreeMap<String, Value> =
        if is_unset(&given) { BTreeMap::new() } else { serde_json::from_value(given).map_err(invalid)? };
    let parse = |(name, value): (String, Value)| {
        let parse_fields = |object| {
            let mut fields = Fields::new(object)?;
            let address = TaggedAddress { address: fields.take("Address")?, port: fields.take("Port")? };
            fields.finish().map(|()| (name, address))
        };
        parse_fields(serde_json::from_value(value).map_err(invalid)?)
            .map_err(|it| Invalid::field("TaggedAddresses", it.text))
    };
    given.into_iter().filter(|(_, value)| value.is_object() || !is_unset(value)).map(parse).collect()
}

/// Parses the checks of a service, and gives them the IDs that clients expect.
fn parse_checks_of(
    id: &str,
    service: &str,
    given: impl Iterator<Item = Object>,
    source: Source,
) -> Result<Vec<CheckDefinition>, Invalid> {
    let mut given = given.map(Fields::new).collect::<Result<Vec<_>, _>>()?;
    given.retain(|fields| !fields.is_unset());
    let is_single = given.len() == 1;
    let parse = |(position, fields): (usize, Fields)| {
        let mut check = inner_check_of(fields, source)?;
        if check.id.is_empty() {
            check.id = if is_single { format!("service:{id}") } else { format!("service:{id}:{position}") };
        }
        if check.name.is_empty() {
            check.name = format!("Health of {service}");
        }
        Ok(check)
    };
    (1..).zip(given).map(parse).collect()
}

/// Parses one check. An option that has no effect on the check's kind is dropped.
fn parse_check(mut fields: Fields, id: Option<String>, source: Source) -> Result<CheckDefinition, Invalid> {
    let script = parse_script(&mut fields, source)?;
    fields.refuse(
        &["H2PING", "UDP", "OSService", "AliasService", "AliasNode", "DockerContainerID"],
        "this kind of check is not supported; use a TTL, HTTP, TCP or gRPC check",
    )?;
    // These belong to the kinds above.
    for name in ["Shell", "H2PingUseTLS"] {
        fields.take::<Value>(name)?;
    }
    if ![0, CHECK_OUTPUT_BYTES_MAX].contains(&fields.take("OutputMaxSize")?) {
        return Err(Invalid::field(
            "OutputMaxSize",
            format_args!("the size is always {CHECK_OUTPUT_BYTES_MAX}"),
        ));
    }
    let deregister_after = fields.duration("DeregisterCriticalServiceAfter")?;
    // Of several targets, Consul uses the first in this order.
    let http = fields.text("HTTP")?;
    let tcp = fields.text("TCP")?.filter(|_| http.is_none());
    let grpc = fields.text("GRPC")?.filter(|_| http.is_none() && tcp.is_none());
    let check = CheckDefinition {
        id: check_id(id.or(fields.text("CheckID")?).unwrap_or_default())?,
        name: fields.take("Name")?,
        notes: fields.take("Notes")?,
        ttl: fields.duration("TTL")?.map(Time),
        is_consul_request: source == Source::Request,
        is_declared: source != Source::Request,
        script: if http.is_none() && tcp.is_none() && grpc.is_none() { script } else { Vec::new() },
        http,
        tcp,
        grpc,
        deregister_after: deregister_after.map(|time| Time(time.max(DEREGISTER_AFTER_MIN))),
        initial_health: fields.text("Status")?.as_deref().map(parse_status).transpose()?,
        ..CheckDefinition::default()
    };
    let check = with_request(with_schedule(check, &mut fields)?, &mut fields)?;
    finish(fields).map(|()| check)
}

/// Returns the program and the arguments of a script check, or nothing for another kind.
fn parse_script(fields: &mut Fields, source: Source) -> Result<Vec<String>, Invalid> {
    let refusal = match source {
        Source::Request => {
            "script checks are refused, because they would let a client run commands; use a TTL, HTTP, TCP or gRPC check"
        }
        Source::File { allows_scripts: false } => "a script check needs --enable-script-checks",
        Source::File { allows_scripts: true } => {
            fields.refuse(
                &["Script"],
                r#"write the command as a list, such as args = ["sh", "-c", "COMMAND"]"#,
            )?;
            let arguments: Vec<String> = fields.take("Args")?;
            return if arguments.is_empty() { fields.take("ScriptArgs") } else { Ok(arguments) };
        }
    };
    fields.refuse(&["Args", "ScriptArgs", "Script"], refusal).map(|()| Vec::new())
}

fn with_schedule(check: CheckDefinition, fields: &mut Fields) -> Result<CheckDefinition, Invalid> {
    let (interval, timeout) = (fields.duration("Interval")?, fields.duration("Timeout")?);
    let rise: u32 = fields.take("SuccessBeforePassing")?;
    let fall: u32 = fields.take("FailuresBeforeCritical")?;
    let degraded_fall: u32 = fields.take("FailuresBeforeWarning")?;
    let is_script = !check.script.is_empty();
    let has_target = check.http.is_some() || check.tcp.is_some() || check.grpc.is_some() || is_script;
    match (check.ttl.is_some(), has_target, interval) {
        (true, false, None) => Ok(check),
        (false, true, Some(interval)) => Ok(CheckDefinition {
            interval: Some(Time(interval.max(INTERVAL_MIN))),
            timeout: Some(Time(timeout.unwrap_or(if is_script { SCRIPT_TIMEOUT } else { TIMEOUT }))),
            rise: Some(rise.max(1)),
            fall: Some(fall.max(1)),
            degraded_fall: Some(degraded_fall).filter(|count| *count > 0),
            ..check
        }),
        _ if check.is_declared => {
            Err("a check needs either ttl, or interval with one of http, tcp, grpc and args".into())
        }
        _ => Err(
            "a check needs either TTL, or Interval with one of HTTP, TCP and GRPC; script checks are refused"
                .into(),
        ),
    }
}

fn with_request(mut check: CheckDefinition, fields: &mut Fields) -> Result<CheckDefinition, Invalid> {
    let (method, body) = (fields.text("Method")?, fields.take("Body")?);
    let headers: BTreeMap<String, Option<HeaderValues>> = fields.take("Header")?;
    let disables_redirects: bool = fields.take("DisableRedirects")?;
    if check.http.is_some() {
        let headers = headers.into_iter().filter_map(|(name, values)| join_header(name, values?)).collect();
        check = CheckDefinition { method, body, headers, follow_redirects: !disables_redirects, ..check };
    }
    let (of_tcp, of_grpc): (bool, bool) = (fields.take("TCPUseTLS")?, fields.take("GRPCUseTLS")?);
    check.tls = (of_tcp && check.tcp.is_some()) || (of_grpc && check.grpc.is_some());
    let tls = (fields.take("TLSSkipVerify")?, fields.text("TLSServerName")?);
    if check.http.is_some() || check.tls {
        (check.tls_skip_verify, check.tls_server_name) = tls;
    }
    Ok(check)
}

/// Returns a header with its values on one line, or `None` if it has none or the client sets it.
fn join_header(name: String, values: HeaderValues) -> Option<(String, String)> {
    let value = match values {
        _ if FRAMING_HEADERS.iter().any(|framing| name.eq_ignore_ascii_case(framing)) => return None,
        HeaderValues::One(value) => value,
        HeaderValues::Many(values) if values.is_empty() => return None,
        HeaderValues::Many(values) => {
            values.join(if name.eq_ignore_ascii_case("cookie") { "; " } else { ", " })
        }
    };
    Some((name, value))
}

fn check_id(id: String) -> Result<String, Invalid> {
    if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE) {
        return Err(format!("the check ID {id:?} is reserved for maintenance mode; use another ID").into());
    }
    Ok(id)
}

/// Takes the fields that services and checks share, and rejects the rest.
fn finish(mut fields: Fields) -> Result<(), Invalid> {
    // The request's own token has already decided about access.
    fields.text("Token")?;
    for name in ["Namespace", "Partition"] {
        if fields.text(name)?.is_some_and(|value| value != "default") {
            return Err(Invalid::field(name, "a cluster has one catalog; omit the field"));
        }
    }
    fields.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn convert(body: &Value) -> Result<(String, Value), String> {
        let (id, definition) = parse_service(body.to_string().as_bytes()).map_err(|it| it.text)?;
        Ok((id, serde_json::to_value(definition).unwrap()))
    }

    #[test]
    fn unset_fields_are_accepted_in_every_spelling() {
        for body in [
            json!({"name": "web"}),
            json!({"ID": "", "NAME": "web", "Tags": null, "Port": 0, "Address": "", "Meta": null, "Weights": null,
                "Check": null, "Checks": null, "Kind": "", "Connect": {"Native": false}, "Namespace": "default"}),
            json!({"Name": "web", "enable_tag_override": true, "Check": {}, "Checks": [null, {"Header": {}, "TTL": ""}],
                "Weights": {}, "Locality": null, "Ports": []}),
        ] {
            assert_eq!(
                convert(&body),
                Ok(("web".to_owned(), json!({"service": "web", "port": 0}))),
                "{body}"
            );
        }
    }

    #[test]
    fn checks_get_the_defaults_and_ids_that_clients_expect() {
        let (id, single) =
            convert(&json!({"Name": "myApp", "Checks": [{"TTL": 30_000_000_000_u64, "Timeout": "1s"}]}))
                .unwrap();
        assert_eq!((id.as_str(), &single["service"]), ("myApp", &json!("myapp")));
        assert_eq!(
            single["checks"],
            json!([{"id": "service:myApp", "name": "Health of myApp", "ttl": "30s"}])
        );
        let (_, several) = convert(&json!({"Name": "a", "Check": {"Name": "n", "TCP": ":1", "Interval": "0.1s",
            "TLSSkipVerify": true, "deregister_critical_service_after": "5s"},
            "Checks": [{"name": "m", "http": "https://localhost/", "interval": "1m30s", "timeout": "2s", "method": "PUT",
            "header": {"A": ["1", "2"], "B": []}, "body": "b", "tls_skip_verify": true, "TLSServerName": "s",
            "FailuresBeforeCritical": 3, "FailuresBeforeWarning": 1, "SuccessBeforePassing": 2}]}))
        .unwrap();
        let expected = json!([
            {"id": "service:a:1", "name": "n", "tcp": ":1", "interval": "1s", "timeout": "10s", "rise": 1, "fall": 1,
                "deregister_after": "1m"},
            {"id": "service:a:2", "name": "m", "http": "https://localhost/", "interval": "1m 30s", "timeout": "2s",
                "rise": 2, "fall": 3, "degraded_fall": 1, "method": "PUT", "headers": {"A": "1, 2"}, "body": "b",
                "follow_redirects": true, "tls_skip_verify": true, "tls_server_name": "s"},
        ]);
        assert_eq!(several["checks"], expected);
    }

    #[test]
    fn fields_that_would_change_the_result_are_refused() {
        for (key, value, cause) in [
            ("name", json!("other"), "differ"),
            ("Port", json!("80"), "field Port: invalid type"),
            ("Colour", json!("blue"), "\"Colour\" is unknown"),
            ("Connect", json!({"SidecarService": {}}), "no service mesh"),
            ("Kind", json!("mesh-gateway"), "no service mesh"),
            ("TaggedAddresses", json!({"wan": {"Host": "a"}}), "field TaggedAddresses: the field \"Host\""),
            ("Ports", json!([{"Name": "http", "Port": 80, "Default": true}]), "an instance for each port"),
            ("Namespace", json!("team"), "one catalog"),
            ("Check", json!({"args": ["true"], "interval": "1s"}), "script checks are refused"),
            ("Check", json!({"UDP": "localhost:1", "Interval": "1s"}), "field UDP: this kind"),
            ("Check", json!({"TCP": "localhost:1"}), "needs either TTL, or Interval"),
            ("Check", json!({"TTL": "1s", "Interval": "1s"}), "needs either TTL, or Interval"),
            ("Check", json!({"TTL": "soon"}), "field TTL: invalid duration"),
            ("Check", json!({"TTL": "1s", "Status": "fine"}), "field Status"),
            ("Check", json!({"TTL": "1s", "OutputMaxSize": 1}), "always 4096"),
            ("Check", json!({"TTL": "1s", "CheckID": "_node_maintenance"}), "reserved"),
        ] {
            let error = convert(&json!({"Name": "web", key: value})).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn checks_that_consul_runs_are_accepted() {
        for (check, key, expected) in [
            (json!({"HTTP": "http://a/", "TCP": "a:1"}), "tcp", Value::Null),
            (json!({"HTTP": "http://a/", "Header": {"Connection": ["keep-alive"]}}), "headers", Value::Null),
            (json!({"GRPC": "a:1/b", "GRPCUseTLS": true, "ServiceID": "web"}), "tls", json!(true)),
            (json!({"TCP": "a:1", "Timeout": 2e9}), "timeout", json!("2s")),
        ] {
            let mut body = json!({"Name": "web", "Check": check});
            body["Check"]["Interval"] = json!("1s");
            assert_eq!(convert(&body).unwrap().1["checks"][0][key], expected, "{body}");
        }
        assert_eq!(parse_single_check(br#"{"Name": "disk", "TTL": "1s"}"#).unwrap().0, RegistrationId::Node);
    }

    #[test]
    fn empty_tagged_addresses_are_accepted_in_every_form() {
        for empty in [json!([]), json!(""), json!({"lan": null}), json!({"lan": ""})] {
            assert!(parse_tagged_addresses(empty).is_ok_and(|it| it.is_empty()));
        }
        assert!(parse_tagged_addresses(json!({"lan": "10.0.0.1"})).is_err());
    }
}
