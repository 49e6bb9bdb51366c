//! `coterie services`: lists the instances of services as a table, JSON or CSV.

use clap::{Args, ValueEnum};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Catalog, Instance, MemberId, Version, View, check_service_name, format_tags};
use coterie_integrations::ServicesJson;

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
    check_service_name(name).map(|()| name.to_owned()).map_err(|error| error.to_string())
}

/// Prints the instances that one seed knows.
pub async fn services(args: ServicesArgs) -> Result<(), Failure> {
    let ServicesArgs { name, seed, linearizable, format } = args;
    let Snapshot { roster, mut catalog, status, cluster_version, .. } = fetch(&seed, linearizable).await?;
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    if cluster_version < Version::FOURTH {
        return Err(Failure::running(format!(
            "services need cluster version {}, but the cluster is at version {cluster_version}; run `coterie upgrade`",
            Version::FOURTH
        )));
    }
    let view = roster.view();
    if let Some(name) = name {
        catalog = only_service(&catalog, &name);
    }
    let instances: Vec<(&str, Instance)> = catalog
        .names()
        .flat_map(|name| catalog.instances(name).map(move |instance| (name, instance)))
        .collect();
    let output = match format {
        ServicesFormat::Table => table(&view, &instances),
        ServicesFormat::Json => {
            serde_json::to_string(&ServicesJson::new(&view, &catalog)).map_err(Failure::running)?
        }
        ServicesFormat::Csv => csv(&instances),
    };
    print(&output).map(drop)
}

fn only_service(catalog: &Catalog, name: &str) -> Catalog {
    let mut narrowed = Catalog::default();
    for Instance { member, .. } in catalog.instances(name) {
        let mut advertisement = catalog.of(member).cloned().unwrap_or_default();
        advertisement.services.retain(|service, _| service == name);
        narrowed.set(member, Some(advertisement));
    }
    narrowed
}

fn table(view: &View, instances: &[(&str, Instance)]) -> String {
    let available = instances.iter().filter(|(_, instance)| instance.is_available()).count();
    let head = format!("epoch {}, {} instances, {available} available", view.epoch, instances.len());
    let lines = instances.iter().map(|(name, instance)| {
        let Instance { member, is_healthy, is_draining, .. } = *instance;
        let tags = view.get(member).map(|member| format_tags(&member.tags)).unwrap_or_default();
        let (address, member) = (instance.address(), member.address);
        format!("{name} {address} member={member} healthy={is_healthy} draining={is_draining}{tags}")
    });
    [head].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
}

/// Formats the instances as CSV. No value needs quotes or can start a formula.
fn csv(instances: &[(&str, Instance)]) -> String {
    let head = "service,address,member,incarnation,healthy,draining".to_owned();
    let rows = instances.iter().map(|(name, instance)| {
        let Instance { member: MemberId { address, incarnation }, is_healthy, is_draining, .. } = *instance;
        format!("{name},{},{address},{incarnation},{is_healthy},{is_draining}", instance.address())
    });
    [head].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}
