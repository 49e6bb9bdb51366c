//! `coterie members`: lists the members as a table, JSON or CSV.

use clap::{Args, ValueEnum};
use coterie_common::message::Roster;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Member, MemberId, format_tags};
use coterie_integrations::MemberJson;
use coterie_peer::tokio_shell::parse_tag;
use serde::Serialize;

use crate::seed_client::{AnySeed, print, staleness_warning};

/// Command-line options of `coterie members`.
#[derive(Args, Debug)]
pub struct MembersArgs {
    #[command(flatten)]
    seed: AnySeed,
    /// Confirm with the leader that the list includes every change committed so far; needs a quorum
    #[arg(long, help_heading = "Connection")]
    linearizable: bool,
    /// List only members with this tag, such as role=cache; repeat it to require several tags
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = parse_tag, help_heading = "Output")]
    tags: Vec<(String, String)>,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table", help_heading = "Output")]
    format: MembersFormat,
}

/// Output formats of `coterie members`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum MembersFormat {
    /// A summary line, then one line per member
    Table,
    /// The epoch and the members, with the keys of `/v1/view` in the HTTP API plus `degree`
    Json,
    /// A header row, then one row per member; tags are space-separated key=value pairs
    Csv,
}

#[derive(Serialize)]
struct MemberWithDegree<'a> {
    #[serde(flatten)]
    member: MemberJson<'a>,
    degree: u32,
}

/// Prints the members in one seed's view.
pub async fn members(args: MembersArgs) -> Result<(), Failure> {
    let MembersArgs { seed, linearizable, tags, format } = args;
    let (Roster { epoch, mut members }, status) =
        if linearizable { seed.members_linearizable().await? } else { seed.members().await? };
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    let has_tags = |member: &Member| tags.iter().all(|(key, value)| member.tags.get(key) == Some(value));
    members.retain(|(member, _)| has_tags(member));
    let output = match format {
        MembersFormat::Table => {
            let lines = members.iter().map(|(member, degree)| {
                let MemberId { address, incarnation } = member.id;
                format!("{address} incarnation={incarnation} degree={degree}{}", format_tags(&member.tags))
            });
            let head = format!("epoch {epoch}, {} members", members.len());
            [head].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
        }
        MembersFormat::Json => {
            let linked = members
                .iter()
                .map(|(member, degree)| MemberWithDegree { member: (&**member).into(), degree: *degree });
            let members: Vec<MemberWithDegree<'_>> = linked.collect();
            serde_json::json!({ "epoch": epoch.0, "members": members }).to_string()
        }
        MembersFormat::Csv => {
            let rows = members.iter().map(|(member, degree)| {
                let MemberId { address, incarnation } = member.id;
                let tags = format_tags(&member.tags).replace('"', "\"\"");
                let tags = tags.strip_prefix(' ').unwrap_or_default();
                format!("{address},{incarnation},{degree},\"{tags}\"")
            });
            let head = "address,incarnation,degree,tags".to_owned();
            [head].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
        }
    };
    print(&output).map(drop)
}
