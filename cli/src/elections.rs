//! `coterie elections`: lists the leaders of the elections.

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use coterie_common::health::wording::mark;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::state::election::{InvalidName, check_name};
use coterie_common::wire::message::{Failures, SeedStatus, SessionMessage, Waiting};
use coterie_common::{Campaign, Leaders, MemberId, Program, View, format_tags};
use coterie_integrations::{ElectionJson, ElectionsJson};

use crate::seed_client::unconfirmed_warning;
use crate::seed_client::{AnySeed, print};

/// Command-line options of `coterie elections`.
#[derive(Args, Debug)]
pub struct ElectionsArgs {
    /// Show only this election [default: all that have a leader or have stopped]
    #[arg(value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Also list the candidates that wait in that election, in the order in which they would lead
    #[arg(long, requires = "name", conflicts_with = "format")]
    waiting: bool,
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
    /// The candidates behind the leader of the requested election.
    waiting: Waiting,
    failures: Failures,
    status: SeedStatus,
}

/// Prints the leaders that one seed knows.
pub async fn elections(args: ElectionsArgs) -> Result<(), Failure> {
    let ElectionsArgs { name, waiting, seed, linearizable, format } = args;
    let queue = name.as_deref().filter(|_| waiting);
    let Answer { view, leaders, waiting, failures, status } =
        seed.query(async |session| fetch(session, linearizable, queue).await).await?;
    if let Some(warning) = unconfirmed_warning(&status, "leaders") {
        diagnostics::print_line(&warning);
    }
    let line = |name: &String| format_election(name, &leaders, &failures, &view);
    let names: BTreeSet<&String> = leaders.elections.keys().chain(&failures.stopped_elections).collect();
    let output = match (format, &name) {
        (ElectionsFormat::Text, Some(name)) => Ok(line(name) + &format_waiting(name, &waiting, &view)),
        (ElectionsFormat::Text, None) if names.is_empty() => Ok("no election has a leader".to_owned()),
        (ElectionsFormat::Text, None) => Ok(names.into_iter().map(line).collect::<Vec<_>>().join("\n")),
        (ElectionsFormat::Json, Some(name)) => {
            serde_json::to_string(&ElectionJson::new(name, &leaders, &view))
        }
        (ElectionsFormat::Json, None) => serde_json::to_string(&ElectionsJson::new(&leaders, &view)),
    };
    print(&output.map_err(Failure::running)?).map(drop)
}

async fn fetch(mut session: Observer, linearizable: bool, queue: Option<&str>) -> Result<Answer, Failure> {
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
    let failures = session.failures().clone();
    let waiting = match queue {
        Some(name) => session.waiting(queue).await?.remove(name).unwrap_or_default(),
        None => Waiting::default(),
    };
    Ok(Answer { view, leaders: leaders.unwrap_or_default(), waiting, failures, status })
}

fn format_election(election: &str, leaders: &Leaders, failures: &Failures, view: &View) -> String {
    let Some(&Campaign { member, token, .. }) = leaders.elections.get(election) else {
        let stopped = mark(failures.stopped_elections.iter().any(|it| it == election), "stopped");
        return format!("{election} leader=none{stopped}");
    };
    let unreachable = mark(failures.unreachable.contains(&member), "unreachable");
    let name = format_program(leaders.programs.get(election)) + &format_name_tag(view, member);
    format!(
        "{election} leader={} incarnation={} token={token}{unreachable}{name}",
        member.address, member.incarnation
    )
}

/// Returns one further line for each waiting candidate, in the order in which they would lead.
fn format_waiting(election: &str, Waiting { count, first }: &Waiting, view: &View) -> String {
    let lines = first.iter().map(|(address, program)| {
        let name = view.at(*address).map_or_default(|member| format_name_tag(view, member.id));
        format!("\n{election} waiting={address}{}{name}", format_program(program.as_ref()))
    });
    let further = count.saturating_sub(first.len() as u64);
    lines.chain((further > 0).then(|| format!("\n{election} further_waiting={further}"))).collect()
}

/// Returns ` program=NAME` and any ` program_address=ADDRESS`, or an empty string without a program.
pub(crate) fn format_program(program: Option<&Program>) -> String {
    program.map_or_default(|it| {
        format!(
            " program={}{}",
            it.name,
            it.address.as_ref().map_or_default(|address| format!(" program_address={address}"))
        )
    })
}

/// Returns ` name=VALUE` for the `name` tag of `member`, or an empty string if it has none.
pub(crate) fn format_name_tag(view: &View, member: MemberId) -> String {
    let mut tags = view.get(member).map_or_default(|member| member.tags.clone());
    tags.retain(|key, _| key == "name");
    format_tags(&tags)
}
