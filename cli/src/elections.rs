//! `coterie elections`: lists the leaders of the elections.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use coterie_common::health::wording::mark;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::state::election::{InvalidName, check_name};
use coterie_common::wire::message::{Failures, SeedStatus, SessionMessage};
use coterie_common::{Campaign, Leaders, MemberId, View, format_tags};
use coterie_integrations::{ElectionJson, ElectionsJson};

use crate::seed_client::unconfirmed_warning;
use crate::seed_client::{AnySeed, print};

/// Command-line options of `coterie elections`.
#[derive(Args, Debug)]
pub struct ElectionsArgs {
    /// Show only this election [default: all that have a leader or have stopped]
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    #[command(flatten)]
    seed: AnySeed,
    /// Confirm with the leader of the seeds that the answer includes every change committed so far; needs a quorum
    #[arg(long, help_heading = "Connection")]
    linearizable: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Output")]
    format: ElectionsFormat,
}

/// Output formats of `coterie elections`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ElectionsFormat {
    /// One line per election
    Text,
    /// The JSON of `/v1/elections` in the HTTP API, or of `/v1/elections/NAME`
    Json,
}

/// Parses the name of an election on the command line.
pub(crate) fn parse_name(name: &str) -> Result<String, InvalidName> {
    check_name(name).map(|()| name.to_owned())
}

/// One seed's answer.
struct Answer {
    view: View,
    leaders: Arc<Leaders>,
    failures: Failures,
    status: SeedStatus,
}

/// Prints the leaders that one seed knows.
pub async fn elections(args: ElectionsArgs) -> Result<(), Failure> {
    let ElectionsArgs { name, seed, linearizable, format } = args;
    let Answer { view, leaders, failures, status } =
        seed.query(async |session| fetch(session, linearizable).await).await?;
    if let Some(warning) = unconfirmed_warning(&status, "leaders") {
        diagnostics::print_line(&warning);
    }
    let line = |name: &String| format_election(name, &leaders, &failures, &view);
    let names: BTreeSet<&String> = leaders.elections.keys().chain(&failures.stopped_elections).collect();
    let output = match (format, &name) {
        (ElectionsFormat::Text, Some(name)) => Ok(line(name)),
        (ElectionsFormat::Text, None) if names.is_empty() => Ok("no election has a leader".to_owned()),
        (ElectionsFormat::Text, None) => Ok(names.into_iter().map(line).collect::<Vec<_>>().join("\n")),
        (ElectionsFormat::Json, Some(name)) => {
            serde_json::to_string(&ElectionJson::new(name, &leaders, &view))
        }
        (ElectionsFormat::Json, None) => serde_json::to_string(&ElectionsJson::new(&leaders, &view)),
    };
    print(&output.map_err(Failure::running)?).map(drop)
}

async fn fetch(mut session: Observer, linearizable: bool) -> Result<Answer, Failure> {
    let is_view = |message| match message {
        SessionMessage::Whole { roster, .. } => Some(roster.view()),
        _ => None,
    };
    let view = session.request(SessionMessage::Observe { linearizable }, is_view).await?;
    // The leaders follow the view, but only if an election was ever held. The status arrives after them.
    let mut leaders = None;
    let is_status = |message| match message {
        SessionMessage::Status(status) => Some(*status),
        SessionMessage::Leaders { leaders: sent, .. } => {
            // Only the first message matches the view.
            leaders.get_or_insert(sent);
            None
        }
        _ => None,
    };
    let status = session.request(SessionMessage::StatusRequest, is_status).await?;
    Ok(Answer { view, leaders: leaders.unwrap_or_default(), failures: session.failures().clone(), status })
}

fn format_election(election: &str, leaders: &Leaders, failures: &Failures, view: &View) -> String {
    let Some(&Campaign { member, token, .. }) = leaders.elections.get(election) else {
        let stopped = mark(failures.stopped_elections.iter().any(|it| it == election), "stopped");
        return format!("{election} leader=none{stopped}");
    };
    let unreachable = mark(failures.unreachable.contains(&member), "unreachable");
    let name = format_name_tag(view, member);
    format!(
        "{election} leader={} incarnation={} token={token}{unreachable}{name}",
        member.address, member.incarnation
    )
}

/// Returns ` name=VALUE` for the `name` tag of `member`, or an empty string if it has none.
pub(crate) fn format_name_tag(view: &View, member: MemberId) -> String {
    let mut tags = view.get(member).map_or_default(|member| member.tags.clone());
    tags.retain(|key, _| key == "name");
    format_tags(&tags)
}
