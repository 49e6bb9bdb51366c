//! `coterie explain`: shows how a death was detected, from the evidence that the seeds still store. `history` has its other subjects.

use std::str::FromStr;

use clap::ValueEnum;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Ended, Ending, Incarnation};
use coterie_integrations::{EvidenceJson, query_confirmation_times};

use crate::evidence::{remarks, timeline};
use crate::history::{HistoryArgs, print_history};
use crate::member_name::{find_dead_member, resolve_address};
use crate::seed_client::{AnySeed, print, staleness_warning};
use crate::traces::{perfetto, shiviz};

/// The death that `coterie explain` shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeathSelector {
    /// The most recent death.
    Last,
    /// The most recent death at this address.
    At(Address),
    /// The death of this incarnation.
    Of(Incarnation),
    /// The most recent death of the `coterie up` node with this name, or of a member with this `name` tag.
    Named(String),
}

impl FromStr for DeathSelector {
    type Err = !;

    fn from_str(word: &str) -> Result<Self, !> {
        let address = || word.parse().ok().map(DeathSelector::At);
        let number = || word.trim_start_matches('#').parse().ok().map(|n| DeathSelector::Of(Incarnation(n)));
        let last = (word == "last").then_some(DeathSelector::Last);
        Ok(last.or_else(address).or_else(number).unwrap_or_else(|| DeathSelector::Named(word.to_owned())))
    }
}

impl DeathSelector {
    /// Resolves a name to an address or an incarnation. Returns other variants unchanged.
    async fn resolve_name(self, seed: &AnySeed) -> Result<Self, Failure> {
        let DeathSelector::Named(name) = &self else { return Ok(self) };
        if let Some(address) = resolve_address(seed, name).await? {
            return Ok(DeathSelector::At(address));
        }
        let unknown = || {
            Failure::usage(format!(
                "{name:?} is not an address such as 10.0.0.7:6001, an incarnation such as 7, `last`, or the name of a \
                 member that has died"
            ))
        };
        Ok(DeathSelector::Of(find_dead_member(seed, name).await?.ok_or_else(unknown)?.incarnation))
    }

    fn matches(&self, tombstone: &Ended) -> bool {
        matches!(tombstone.how, Ending::Died(_))
            && match self {
                DeathSelector::Last => true,
                DeathSelector::At(address) => tombstone.id.address == *address,
                DeathSelector::Of(incarnation) => tombstone.id.incarnation == *incarnation,
                DeathSelector::Named(_) => false,
            }
    }
}

/// Output formats of `coterie explain`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum DeathFormat {
    /// A timeline with one step or event per line
    Text,
    /// The same object as `/v1/deaths/N` or `/v1/history` in the HTTP API
    Json,
    /// A trace of a death, to open in ui.perfetto.dev
    Perfetto,
    /// A log of a death with vector clocks, for the ShiViz visualiser
    Shiviz,
}

/// Prints the history if `history` has an option, and otherwise the death that `selector` names.
pub async fn explain(
    seed: AnySeed,
    selector: DeathSelector,
    history: HistoryArgs,
    format: DeathFormat,
) -> Result<(), Failure> {
    match (history.into_query(&seed).await?, format) {
        (None, _) => explain_death(seed, selector, format).await,
        (Some(query), DeathFormat::Text) => print_history(&seed, query, false).await,
        (Some(query), DeathFormat::Json) => print_history(&seed, query, true).await,
        (Some(_), DeathFormat::Perfetto | DeathFormat::Shiviz) => {
            Err(Failure::usage("the history has the formats text and json; the others show a death"))
        }
    }
}

/// Fetches the evidence for a death and prints it in `format`.
async fn explain_death(seed: AnySeed, selector: DeathSelector, format: DeathFormat) -> Result<(), Failure> {
    let selector = selector.resolve_name(&seed).await?;
    let evidence = seed.query(async |mut session| {
        // The pong precedes the view, and ends the session if the cluster's version is too old.
        session.ping()?;
        let is_view = |message| match message {
            SessionMessage::Whole { roster, ended } => Some((roster, ended)),
            _ => None,
        };
        let (roster, ended) =
            session.request(SessionMessage::Observe { linearizable: false }, is_view).await?;
        let last = ended
            .iter()
            .filter(|tombstone| selector.matches(tombstone))
            .max_by_key(|tombstone| tombstone.epoch);
        // Returning an error moves on to the next seed, which may have the record.
        let unknown = |session: &Observer| {
            session.failure(if selector == DeathSelector::Last {
                "has no record of a death; `coterie explain --since 1h` shows all recent events"
            } else {
                "has no record of that death; `coterie members` shows whether it is still a member"
            })
        };
        let tombstone = last.ok_or_else(|| unknown(&session))?;
        let is_evidence = |message| match message {
            SessionMessage::Evidence(evidence) => Some(evidence),
            _ => None,
        };
        let evidence = session.request(SessionMessage::EvidenceRequest(tombstone.id), is_evidence).await?;
        let evidence = evidence.ok_or_else(|| unknown(&session))?;
        let circumstances = session.circumstances(tombstone.id).await?;
        Ok((evidence, circumstances, session.status().await?, roster.into_inner()))
    });
    let (evidence, circumstances, status, roster) = evidence.await?;
    if let Some(warning) = staleness_warning(&status) {
        diagnostics::print_line(&warning);
    }
    let members = roster.members.iter().map(|(member, _)| &**member);
    let confirmed = query_confirmation_times(&seed.auth()?, &status, members, evidence.dead).await;
    let output = match format {
        DeathFormat::Text => {
            [timeline(&evidence, &confirmed), remarks(&evidence, circumstances)].concat().join("\n")
        }
        DeathFormat::Json => serde_json::to_string(&EvidenceJson::new(*evidence, circumstances, confirmed))
            .map_err(Failure::running)?,
        DeathFormat::Perfetto => perfetto(&evidence, &confirmed).to_string(),
        DeathFormat::Shiviz => shiviz(&evidence).join("\n"),
    };
    print(&output).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_parses_every_form() {
        assert_eq!("last".parse(), Ok(DeathSelector::Last));
        assert_eq!("10.0.0.7:6001".parse(), Ok(DeathSelector::At("10.0.0.7:6001".parse().unwrap())));
        assert_eq!("#7".parse(), Ok(DeathSelector::Of(Incarnation(7))));
        assert_eq!("p3".parse(), Ok(DeathSelector::Named("p3".to_owned())));
    }
}
