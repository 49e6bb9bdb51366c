//! `coterie services`: lists the instances of services as a table, JSON or CSV.

use clap::{Args, ValueEnum};
use coterie_common::base::log_event::{Value, quoted};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Endpoint, Health, MemberId, View, check_catalog_name, format_tags};
use coterie_integrations::ServicesJson;

use crate::members::{FORMULA_STARTS, csv_text, tags_cell};
use crate::seed_client::{AnySeed, print, staleness_warning};
use crate::snapshot::{Snapshot, fetch};

/// Command-line options of `coterie services`.
#[derive(Args, Debug)]
pub struct ServicesArgs {
    /// Show only this service [default: all]
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    #[command(flatten)]
    seed: AnySeed,
    /// Confirm with the leader that the list includes every change committed so far; needs a quorum
    #[arg(long, help_heading = "Connection")]
    linearizable: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table", help_heading = "Output")]
    format: ServicesFormat,
    /// Append the columns id, host, port, weight, health, instance_tags and metadata to CSV; the other formats always
    /// have these details
    #[arg(long, help_heading = "Output")]
    details: bool,
}

/// Output formats of `coterie services`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ServicesFormat {
    /// A summary line, then one line per instance
    Table,
    /// The JSON of `/v1/services` in the HTTP API
    Json,
    /// A header row, then one row per instance
    Csv,
}

fn parse_name(name: &str) -> Result<String, String> {
    check_catalog_name(name).map(|()| name.to_owned())
}

/// Prints the instances that one seed knows.
pub async fn services(args: ServicesArgs) -> Result<(), Failure> {
    let ServicesArgs { name, seed, linearizable, format, details } = args;
    let Snapshot { roster, catalog, status, .. } = fetch(&seed, linearizable).await?;
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    let view = roster.view();
    let names =
        catalog.endpoint_names().filter(|service| name.as_deref().is_none_or(|wanted| wanted == *service));
    let endpoints: Vec<&Endpoint> = names.flat_map(|service| catalog.endpoints(service)).collect();
    let output = match format {
        ServicesFormat::Table => table(&view, &endpoints),
        ServicesFormat::Json => {
            let mut json = ServicesJson::new(&view, &catalog);
            if let Some(name) = &name {
                json.retain(name);
            }
            serde_json::to_string(&json).map_err(Failure::running)?
        }
        ServicesFormat::Csv => csv(&endpoints, details)?,
    };
    print(&output).map(drop)
}

fn is_healthy(endpoint: &Endpoint) -> bool {
    endpoint.instance.health != Health::Unhealthy
}

fn table(view: &View, endpoints: &[&Endpoint]) -> String {
    let available = endpoints.iter().filter(|endpoint| endpoint.is_available()).count();
    let head = format!("epoch {}, {} instances, {available} available", view.epoch, endpoints.len());
    let lines = endpoints.iter().map(|endpoint| {
        let tags = view.get(endpoint.member).map_or_default(|member| format_tags(&member.tags));
        let address = if endpoint.instance.port == 0 { endpoint.host() } else { endpoint.authority() };
        format!(
            "{} {address} member={} healthy={} draining={}{}{tags}",
            endpoint.instance.service,
            endpoint.member.address,
            is_healthy(endpoint),
            endpoint.is_draining(),
            table_details(endpoint)
        )
    });
    [head].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
}

/// Formats the properties that differ from those of a plain service, with the names that `--service` gives them.
///
/// The parentheses separate them from the member's tags.
fn table_details(endpoint: &Endpoint) -> String {
    let instance = &endpoint.instance;
    let metadata = instance.metadata.iter().map(|(key, value)| (format!("meta.{key}"), value.clone()));
    let id = (instance.id != instance.service).then(|| format!(" id={}", Value::from(instance.id.as_str())));
    let weight = (instance.weight != 1).then(|| format!(" weight={}", instance.weight));
    let degraded = (instance.health == Health::Degraded).then(|| " degraded".to_owned());
    let reason = instance.reason.as_deref().map(|reason| format!(" reason={}", Value::from(reason)));
    let tags = instance.tags.iter().map(|tag| format!(" tag={}", Value::from(tag.as_str())));
    let words = id.into_iter().chain(weight).chain(degraded).chain(reason).chain(tags);
    let words: String = words.chain([format_tags(&metadata.collect())]).collect();
    if words.is_empty() { words } else { format!(" ({})", words.trim_start()) }
}

/// Formats the instances as CSV. An instance without a port has an empty address.
fn csv(endpoints: &[&Endpoint], has_details: bool) -> Result<String, Failure> {
    let mut head = vec!["service", "address", "member", "incarnation", "healthy", "draining"];
    if has_details {
        head.extend(["id", "host", "port", "weight", "health", "instance_tags", "metadata"]);
    }
    let rows = endpoints.iter().map(|endpoint| {
        let MemberId { address: member, incarnation } = endpoint.member;
        let mut row = vec![
            endpoint.instance.service.clone(),
            if endpoint.instance.port == 0 { String::new() } else { word(&endpoint.authority()) },
            member.to_string(),
            incarnation.to_string(),
            is_healthy(endpoint).to_string(),
            endpoint.is_draining().to_string(),
        ];
        if has_details {
            row.extend(detail_cells(endpoint));
        }
        row
    });
    csv_text(&head, rows)
}

fn detail_cells(endpoint: &Endpoint) -> [String; 7] {
    let instance = &endpoint.instance;
    [
        word(&instance.id),
        word(&endpoint.host()),
        if instance.port == 0 { String::new() } else { instance.port.to_string() },
        instance.weight.to_string(),
        instance.health.to_string(),
        instance.tags.iter().map(|tag| word(tag)).collect::<Vec<_>>().join(" "),
        tags_cell(&instance.metadata),
    ]
}

/// Formats `text` as one word. It becomes a JSON string if it has spaces or a spreadsheet could take it for a formula.
fn word(text: &str) -> String {
    // In many locales, a spreadsheet starts a new cell at a semicolon.
    if text.starts_with(FORMULA_STARTS) || text.contains(';') {
        quoted(text).replace(';', "\\u003b")
    } else {
        Value::from(text).to_string()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Catalog, Incarnation, ServiceInstance};

    use super::*;

    #[test]
    fn text_of_an_instance_is_neither_a_formula_nor_a_control_sequence() {
        let member = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(4) };
        let instance = ServiceInstance::new("web", 0).with_id("=1,2").with_tag("a;=b").with_tag("c d");
        let mut catalog = Catalog::default();
        catalog.set_instances(
            member,
            vec![instance.with_metadata("k", "v\x1b[2J").with_health(Health::Degraded)],
        );
        let endpoint = &catalog.endpoints("web")[0];
        assert_eq!(table_details(endpoint), r#" (id==1,2 degraded tag=a;=b tag="c d" meta.k="v\u001b[2J")"#);
        assert_eq!(
            csv(&[endpoint], true).unwrap().lines().nth(1).unwrap(),
            r#"web,,10.0.0.1:1,4,true,false,"""=1,2""",10.0.0.1,,1,degraded,"""a\u003b=b"" ""c d""","k=""v\u001b[2J""""#
        );
    }
}
