//! Questions to a running cluster, through a seed's main port.

use std::cell::Cell;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use coterie_common::limits::REGISTRATION_TIME_MAX;
use coterie_common::message::{Pass, Roster, SeedChange, SeedStatus, SessionMessage};
use coterie_common::net::diagnostics;
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer};
use coterie_common::net::options::find_seed_list;
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Failure, Guard};
use coterie_common::seed_list::SeedList;
use coterie_common::{Address, Refusal, Why};
use coterie_seed::core::counters::explain;
use tokio::time::timeout;

use crate::cluster;
use crate::seed_key::find_seed_key;

/// How long a change of the seeds may take before it is said what it waits for.
const WAITS_IN_SILENCE: Duration = Duration::from_secs(2);

/// Any seed of a cluster: the one that is named, or those of its list, one after the other.
#[derive(Args, Clone, Debug)]
pub struct AnySeed {
    /// The seed to ask; otherwise those of the list, until one answers
    #[arg(long, value_name = "IP:PORT", env = "COTERIE_SEED")]
    seed: Option<String>,
    /// The seed list; otherwise config.csv, config.txt or config.json
    #[arg(long, value_name = "FILE", env = "COTERIE_CONFIG")]
    config: Option<PathBuf>,
    /// File with a join token, which allows reads in a secure cluster
    #[arg(long, value_name = "FILE", env = "COTERIE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// File with the key of the seed that is asked, which allows reads and changes in a secure cluster. Otherwise
    /// seed_{ip}_{port}.key in the current directory or beside the seed list
    #[arg(long, value_name = "FILE", env = "COTERIE_KEY_FILE")]
    key_file: Option<String>,
}

impl AnySeed {
    /// Whom to ask, in turn.
    pub(crate) fn names(&self) -> Result<Vec<String>, Failure> {
        if let Some(seed) = &self.seed {
            return Ok(vec![seed.clone()]);
        }
        Ok(self.list()?.seeds.iter().map(ToString::to_string).collect())
    }

    fn list(&self) -> Result<SeedList, Failure> {
        let file = find_seed_list(self.config.as_deref())?;
        let named = |e: io::Error| Failure::usage(format!("{}: {e}", file.display()));
        let text = std::fs::read_to_string(&file).map_err(named)?;
        SeedList::parse(&file, &text).map_err(|e| Failure::usage(e.to_string()))
    }

    /// What the list tells of keys. Who names one seed and has no list is with an open cluster.
    pub(crate) fn guard(&self) -> Result<Guard, Failure> {
        let guard = match find_seed_list(self.config.as_deref()) {
            Err(_) if self.seed.is_some() => Guard::default(),
            Ok(_) | Err(_) => Guard::of(&self.list()?.seeds)?,
        };
        if let Some(file) = &self.token_file {
            guard.carry(Pass { member: None, token: Some(read_token(file)?) });
        }
        Ok(guard)
    }

    /// The guard for a session with the seed `name`. It presents a seed's key if this host has one.
    pub(crate) fn guard_for(&self, name: &str) -> Result<Guard, Failure> {
        let guard = self.guard()?;
        if guard.is_closed() {
            let list = find_seed_list(self.config.as_deref())?;
            let key = find_seed_key(self.key_file.as_deref(), &list, &self.list()?, name)?;
            match (key, &self.key_file) {
                (Some(key), _) => guard.go_by(&key),
                (None, Some(file)) if self.token_file.is_none() => {
                    return Err(Failure::usage(format!("--key-file {file}: no such file")));
                }
                (None, _) => {}
            }
        }
        Ok(guard)
    }

    /// Asks one after the other, until one answers. Else what the last one said; that another is not reached tells
    /// less.
    pub(crate) async fn ask<T>(
        &self,
        question: impl AsyncFn(Observer) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut said, mut unreached) = (None, None);
        for name in self.names()? {
            match Observer::open(&self.guard_for(&name)?, &name).await {
                Ok(session) => match question(session).await {
                    Ok(answer) => return Ok(answer),
                    Err(failure) => said = Some(failure),
                },
                Err(failure) => unreached = Some(failure),
            }
        }
        Err(said.or(unreached).unwrap_or_else(no_seed))
    }

    /// The members, and how the seed is that tells of them.
    pub(crate) async fn members(&self, linearizable: bool) -> Result<(Roster, SeedStatus), Failure> {
        let question = async |mut session: Observer| {
            // The answer to a ping may come first.
            let is_answer = |message| match message {
                SessionMessage::Whole { roster, .. } => Some(roster.into_inner()),
                _ => None,
            };
            let roster = session.ask(SessionMessage::Observe { linearizable }, is_answer).await?;
            Ok((roster, session.status().await?))
        };
        self.ask(question).await
    }

    /// Where a node listens that is named by its address, or as `coterie up` calls it, if the seed list is of a cluster
    /// that it made. `other` is what else the word might have been, in the words of the error.
    pub(crate) fn place_of(&self, word: &str, other: &str) -> Result<Address, Failure> {
        if let Ok(address) = word.parse() {
            return Ok(address);
        }
        let list = if self.has_list() { find_seed_list(self.config.as_deref()).ok() } else { None };
        let directory = list.as_deref().and_then(Path::parent);
        let named = directory.map_or(Ok(None), |directory| cluster::address_of(directory, word))?;
        named.ok_or_else(|| {
            Failure::usage(format!(
                "{word:?} is neither an address, 10.0.0.7:6001,{other} nor a node that `coterie up` made beside the seed \
                 list"
            ))
        })
    }

    /// Whether there is a list, and not one seed that was named instead.
    pub(crate) fn has_list(&self) -> bool {
        self.seed.is_none()
    }
}

pub(crate) fn no_seed() -> Failure {
    Failure::usage("no seed to ask")
}

/// Writes a line; a reader that has gone is no failure, but ends the work.
pub(crate) fn print(line: &str) -> Result<bool, Failure> {
    match writeln!(io::stdout(), "{line}") {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A warning, if a seed may show old data.
pub(crate) fn age_of(status: &SeedStatus) -> Option<String> {
    let (seed, age) = (&status.seed, status.as_of?.as_secs());
    Some(format!("for {age} s {seed} has not known what is decided: this is older"))
}

/// Has a peer broadcast a message.
pub async fn send(seed: AnySeed, text: String) -> Result<(), Failure> {
    let (mut said, mut unreached) = (None, None);
    for name in seed.names()? {
        let mut session = match Observer::open(&seed.guard_for(&name)?, &name).await {
            Ok(session) => session,
            Err(failure) => {
                unreached = Some(failure);
                continue;
            }
        };
        let via = session.me().to_string();
        session.say(SessionMessage::Say { content: text.clone().into(), via });
        // Who does not answer may have handed it on: another one would have it said twice.
        match session.answer().await? {
            SessionMessage::Said(Ok(peer)) => return print(&format!("handed to {peer}")).map(|_| ()),
            SessionMessage::Said(Err(why)) => said = Some(session.failure(&why)),
            _ => return Err(session.failure("answered something else")),
        }
    }
    Err(said.or(unreached).unwrap_or_else(no_seed))
}

/// Changes the seeds of a running cluster, and says what is left to do.
pub async fn change_seeds(seed: AnySeed, change: SeedChange) -> Result<(), Failure> {
    ask_to_change(seed, &change).await?;
    print(&match change {
        SeedChange::Add { address, .. } => format!("{address} is a seed: it gets a vote as soon as it runs"),
        SeedChange::Remove(address) => format!("{address} is a seed no longer, and stops"),
        SeedChange::Replace { address, .. } => {
            format!("{address} may begin anew: it gets a vote as soon as it runs with an empty directory")
        }
    })
    .map(|_| ())
}

/// Asks the first seed that can be reached, but not the one that the change is about; where that one takes no changes
/// from here, nothing was done, and the next is asked.
async fn ask_to_change(seed: AnySeed, change: &SeedChange) -> Result<(), Failure> {
    let (but, is_named) = (change.address(), seed.seed.is_some());
    let (mut said, mut unreached) = (None, None);
    for name in seed.names()?.iter().filter(|name| is_named || *name != but) {
        let mut session = match Observer::open(&seed.guard_for(name)?, name).await {
            Ok(session) => session,
            Err(failure) => {
                unreached = Some(failure);
                continue;
            }
        };
        session.say(SessionMessage::ChangeSeeds(change.clone()));
        // It was asked: that the answer is lost does not tell that nothing happens.
        let unknown =
            |failure: Failure| Failure::running(format!("{failure}: undecided, it may still happen"));
        match wait_for_change(&mut session).await.map_err(unknown)? {
            Err(refusal) if refusal.why == Why::NotAllowed => {
                said = Some(session.failure(&refusal.to_string()));
            }
            answer => return answer.map_err(|refusal| session.failure(&refusal.to_string())),
        }
    }
    let nobody = || Failure::usage(format!("the seed list has no seed but {but}"));
    Err(said.or(unreached).unwrap_or_else(nobody))
}

/// For as long as a seed may take to find a leader; where that takes a while, it says for what it waits.
async fn wait_for_change(session: &mut Observer) -> Result<Result<(), Refusal>, Failure> {
    let name = session.name().to_owned();
    let answered = session.wait_for(REGISTRATION_TIME_MAX.get() + ANSWER_TIME_MAX, |message| match message {
        SessionMessage::SeedsChanged(answer) => Some(answer),
        _ => None,
    });
    let mut answered = pin!(answered);
    if let Ok(answer) = timeout(WAITS_IN_SILENCE, &mut answered).await {
        return answer;
    }
    let most = REGISTRATION_TIME_MAX.get().as_secs();
    diagnostics::say(&format!("{name} has not answered yet: for a leader with a majority it waits {most} s"));
    answered.await
}

/// Shows how a seed is; and `explains` what each of its counters counts.
pub async fn status(seed: AnySeed, explains: bool) -> Result<(), Failure> {
    // One that waits to be let in tells of no cluster: it is shown only where there is no other.
    let of_no_cluster = Cell::new(None);
    let ask = async |mut session: Observer| {
        let status = session.status().await?;
        if !status.seeds.is_empty() {
            return Ok(status);
        }
        of_no_cluster.set(Some(status));
        Err(session.failure("is a seed of no cluster yet"))
    };
    let answer = seed.ask(ask).await;
    let status = answer.or_else(|failure| of_no_cluster.take().ok_or(failure))?;
    let leader = status.leader.unwrap_or_else(|| "none".to_owned());
    print(&format!(
        "seed {}: leader {leader}, term {}, applied {}",
        status.seed, status.term, status.applied
    ))?;
    let vote = |votes: bool| if votes { "" } else { " (without a vote)" };
    let seeds: Vec<String> =
        status.seeds.iter().map(|(seed, votes)| format!("{seed}{}", vote(*votes))).collect();
    print(&format!("seeds {}", seeds.join(", ")))?;
    let cluster = status.cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string());
    print(&format!("cluster {cluster}, log ends with {}", status.last))?;
    let voters = status.seeds.iter().filter(|(_, votes)| *votes).count();
    print(&format!("{} of {voters} voters", status.available))?;
    print(&format!("epoch {}, {} members, {} sessions", status.epoch, status.members, status.sessions))?;
    if status.numbers.health > 1 {
        print(&format!(
            "health {} of 1 to 8: it is slow, or hears hardly anybody, and bears silence longer",
            status.numbers.health
        ))?;
    }
    if let Some(age) = status.as_of {
        print(&format!("for {} s it has not known what is decided: what it tells is older", age.as_secs()))?;
    }
    for (trouble, lasts) in status.troubles {
        print(&format!("trouble for {} s: {trouble}", lasts.as_secs()))?;
    }
    for (name, count) in status.numbers.counters {
        print(&format!("{name} {count}"))?;
        if let (true, Some(text)) = (explains, explain(&name)) {
            print(&format!("  {text}"))?;
        }
    }
    Ok(())
}
