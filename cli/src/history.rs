//! The options of `coterie explain` that show the seeds' history of events.

use clap::Args;
use coterie_common::base::clock::wall;
use coterie_common::history::{HistoryQuery, HistorySubject};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Timestamp, check_catalog_name, state::election, state::shard_group};
use coterie_integrations::{HistoryJson, parse_time};

use crate::member_name::{find_dead_member, resolve_member};
use crate::seed_client::{AnySeed, print, staleness_warning};

/// The subject and the time range of a history.
#[derive(Args, Debug)]
#[group(id = "history", conflicts_with = "death")]
#[command(next_help_heading = "History")]
pub struct HistoryArgs {
    /// Show the instances of this service, with their health and its reasons
    #[arg(long, value_name = "NAME", group = "subject", value_parser = parse_service)]
    service: Option<String>,
    /// Show the leaders of this election, and why each one changed
    #[arg(long, value_name = "NAME", group = "subject", value_parser = parse_election)]
    election: Option<String>,
    /// Show the owners of this group's shards, and why each one changed
    #[arg(long, value_name = "NAME", group = "subject", value_parser = parse_group)]
    shard_group: Option<String>,
    /// Show only this shard of the group
    #[arg(long, value_name = "NUMBER", requires = "shard_group", conflicts_with_all = ["service", "election", "member", "cluster"])]
    shard: Option<u32>,
    /// Show all that concerns the members at this address, or the member with this name
    #[arg(long, value_name = "MEMBER", group = "subject")]
    member: Option<String>,
    /// Show the changes of the seeds and of the cluster's settings, and each member's join, drain and end
    #[arg(long, group = "subject")]
    cluster: bool,
    /// Start at this time, or this long ago; without a subject, show all events [example: 12h, 2026-03-01T04:30Z]
    ///
    /// A time without an offset is in UTC. For an election or one shard, the first event shows the holder at that time.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Timestamp>,
    /// End at this time, or this long ago
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    until: Option<Timestamp>,
}

fn parse_service(name: &str) -> Result<String, String> {
    check_catalog_name(name).map(|()| name.to_owned())
}

fn parse_election(name: &str) -> Result<String, String> {
    election::check_name(name).map(|()| name.to_owned()).map_err(|error| error.to_string())
}

fn parse_group(name: &str) -> Result<String, String> {
    shard_group::check_group_name(name).map(|()| name.to_owned()).map_err(|error| error.message().to_owned())
}

fn parse_moment(text: &str) -> Result<Timestamp, String> {
    parse_time(text, wall())
}

impl HistoryArgs {
    /// Returns the query, or `None` if no option is given.
    pub(crate) async fn into_query(self, seed: &AnySeed) -> Result<Option<HistoryQuery>, Failure> {
        let HistoryArgs { service, election, shard_group, shard, member, cluster, since, until } = self;
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(Failure::usage("--since is later than --until"));
        }
        let mut subject = (service.map(HistorySubject::Service))
            .or(election.map(HistorySubject::Election))
            .or(shard_group.map(|name| HistorySubject::Shards(name, shard)))
            .or(cluster.then_some(HistorySubject::Cluster))
            .or(since.or(until).map(|_| HistorySubject::All));
        if let Some(word) = member {
            let address = match resolve_member(seed, &word).await {
                Ok(address) => address,
                Err(failure) => find_dead_member(seed, &word).await?.ok_or(failure)?.address,
            };
            subject = Some(HistorySubject::Member(address));
        }
        Ok(subject.map(|subject| HistoryQuery { subject, since, until, limit: None }))
    }
}

/// Prints the events that match `query`, as text or as JSON.
pub(crate) async fn print_history(seed: &AnySeed, query: HistoryQuery, is_json: bool) -> Result<(), Failure> {
    let (status, part) =
        seed.query(async |mut session: Observer| session.history(query.clone()).await).await?;
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    let history = HistoryJson::new(part, status.stale_for.is_some());
    let output = if is_json {
        serde_json::to_string(&history).map_err(Failure::running)?
    } else {
        history.lines().join("\n")
    };
    print(&output).map(drop)
}
