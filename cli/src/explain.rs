//! `coterie explain`: shows how a death was detected, from the evidence that the seeds still store.

use std::convert::Infallible;
use std::str::FromStr;

use clap::ValueEnum;
use coterie_common::message::SessionMessage;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Address, Ended, Ending, Incarnation};
use coterie_integrations::{EvidenceJson, when_confirmed};

use crate::ask::{AnySeed, age_of, print};
use crate::evidence::timeline;
use crate::traces::{perfetto, shiviz};

/// The death that `coterie explain` shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WhichDeath {
    /// The most recent death.
    Last,
    /// The most recent death at this address.
    At(Address),
    /// The death of this incarnation.
    Of(Incarnation),
    /// The most recent death of the `coterie up` node with this name.
    Named(String),
}

impl FromStr for WhichDeath {
    type Err = Infallible;

    fn from_str(word: &str) -> Result<Self, Infallible> {
        let address = || word.parse().ok().map(WhichDeath::At);
        let number = || word.trim_start_matches('#').parse().ok().map(|n| WhichDeath::Of(Incarnation(n)));
        let last = (word == "last").then_some(WhichDeath::Last);
        Ok(last.or_else(address).or_else(number).unwrap_or_else(|| WhichDeath::Named(word.to_owned())))
    }
}

impl WhichDeath {
    /// Resolves a node name to its address. Returns other variants unchanged.
    fn placed(self, seed: &AnySeed) -> Result<Self, Failure> {
        let WhichDeath::Named(name) = &self else { return Ok(self) };
        Ok(WhichDeath::At(seed.place_of(name, ", an incarnation such as 7, `last`,")?))
    }

    fn is(&self, life: &Ended) -> bool {
        matches!(life.how, Ending::Died(_))
            && match self {
                WhichDeath::Last => true,
                WhichDeath::At(address) => life.id.address == *address,
                WhichDeath::Of(incarnation) => life.id.incarnation == *incarnation,
                WhichDeath::Named(_) => false,
            }
    }
}

/// Output formats of `coterie explain`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum DeathFormat {
    /// A timeline with one step per line
    Text,
    /// The same object as `/v1/deaths/N` in the HTTP API
    Json,
    /// A trace to open in ui.perfetto.dev
    Perfetto,
    /// A log with vector clocks, for the ShiViz visualiser
    Shiviz,
}

/// Fetches the evidence for a death and prints it in `format`.
pub async fn explain(seed: AnySeed, which: WhichDeath, format: DeathFormat) -> Result<(), Failure> {
    let which = which.placed(&seed)?;
    let evidence = seed.ask(async |mut session| {
        session.say(SessionMessage::Observe { linearizable: false });
        let SessionMessage::Whole { roster, ended } = session.answer().await? else {
            return Err(session.failure("unexpected reply to a request for the member list"));
        };
        let last = ended.iter().filter(|life| which.is(life)).max_by_key(|life| life.epoch);
        // Returning an error moves on to the next seed, which may have the record.
        let unknown = |session: &Observer| {
            session
                .failure("has no record of that death; `coterie members` shows whether it is still a member")
        };
        let life = last.ok_or_else(|| unknown(&session))?;
        let is_evidence = |message| match message {
            SessionMessage::Evidence(evidence) => Some(evidence),
            _ => None,
        };
        let evidence = session.ask(SessionMessage::EvidenceRequest(life.id), is_evidence).await?;
        let evidence = evidence.ok_or_else(|| unknown(&session))?;
        Ok((evidence, session.status().await?, roster.into_inner()))
    });
    let (evidence, status, roster) = evidence.await?;
    if let Some(doubt) = age_of(&status) {
        diagnostics::say(&doubt);
    }
    let members = roster.members.iter().map(|(member, _)| &**member);
    let confirmed = when_confirmed(&seed.guard()?, &status, members, evidence.dead).await;
    let told = match format {
        DeathFormat::Text => timeline(&evidence, &confirmed).join("\n"),
        DeathFormat::Json => {
            serde_json::to_string(&EvidenceJson::new(*evidence, confirmed)).map_err(Failure::running)?
        }
        DeathFormat::Perfetto => perfetto(&evidence, &confirmed).to_string(),
        DeathFormat::Shiviz => shiviz(&evidence).join("\n"),
    };
    print(&told).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_death_is_named_by_place_by_life_or_as_the_last() {
        assert_eq!("last".parse(), Ok(WhichDeath::Last));
        assert_eq!("10.0.0.7:6001".parse(), Ok(WhichDeath::At("10.0.0.7:6001".parse().unwrap())));
        assert_eq!("#7".parse(), Ok(WhichDeath::Of(Incarnation(7))));
        assert_eq!("p3".parse(), Ok(WhichDeath::Named("p3".to_owned())));
    }
}
