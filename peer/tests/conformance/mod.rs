//! Runs the peer's core through cases with scripted seeds. `cases.txt` explains their steps.

mod group;
mod log;
mod seeds;

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::{Catalog, Epoch, Event, Instant, MemberId};
use coterie_peer::core::{
    CampaignId, CampaignState, CandidacyEvent, CandidacyId, CandidacyRequest, Config, DialFailure, Effect,
    Input, LossReason, Peer,
};

use group::{GROUP, SHARDS};
use log::{ELECTION, address, numbers, seed_names, web};
use seeds::Seeds;

const OWN_PORT: u16 = 6001;

/// The number of runs of each case. The RNG decides with which seeds the peer has sessions.
const RNG_SEEDS: u8 = 4;

/// One line of a case.
#[derive(Clone)]
struct Step {
    line: usize,
    words: Vec<&'static str>,
}

impl Step {
    fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    fn options(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.words.iter().filter_map(|word| word.split_once('='))
    }

    fn option(&self, key: &str) -> Option<&'static str> {
        self.options().find(|(name, _)| *name == key).map(|(_, value)| value)
    }
}

fn read_cases() -> BTreeMap<&'static str, Vec<Step>> {
    let mut cases: BTreeMap<&str, Vec<Step>> = BTreeMap::new();
    let mut name = "";
    for (index, line) in include_str!("cases.txt").lines().enumerate() {
        let step = Step { line: index + 1, words: line.split_whitespace().collect() };
        match step.words.first() {
            None | Some(&"#") => {}
            Some(&"case") => {
                name = step.words[1];
                let inherited = step.option("from").map_or(Vec::new(), |base| cases[base].clone());
                assert!(cases.insert(name, inherited).is_none(), "two cases are named {name}");
            }
            Some(&"repeat") => {
                for _ in 0..step.words[1].parse().unwrap() {
                    let parts = step.words[2..].split(|word| *word == ";");
                    let steps = parts.map(|words| Step { line: step.line, words: words.to_vec() });
                    cases.get_mut(name).unwrap().extend(steps);
                }
            }
            Some(_) => cases.get_mut(name).unwrap().push(step),
        }
    }
    cases
}

#[test]
fn peer_meets_every_case() {
    let cases = read_cases();
    assert!(!cases.is_empty());
    let failures: Vec<String> = cases
        .iter()
        .filter_map(|(name, steps)| {
            let error = (0..RNG_SEEDS).find_map(|rng_seed| play(steps, rng_seed).err())?;
            Some(format!("{name}, {error}"))
        })
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn play(steps: &[Step], rng_seed: u8) -> Result<(), String> {
    let mut seeds = Seeds::default();
    let mut program = None;
    for step in steps {
        match (step.words[0], &mut program) {
            ("member", _) => {
                program = Some(Program::new(&numbers(step.option("seeds").unwrap()), rng_seed));
                seeds.inputs.push_back(Input::Start);
            }
            ("campaign", Some(program)) => {
                program.campaign = (CampaignId(program.campaign.0.0 + 1), CampaignState::Waiting);
                seeds.inputs.push_back(Input::Campaign(program.campaign.0, ELECTION.to_owned()));
            }
            (verb @ ("resign" | "fail"), Some(program)) => {
                let end = if verb == "fail" { Input::FailCampaign } else { Input::Resign };
                program.resigned += 1;
                seeds.inputs.push_back(end(CampaignId(program.resigned)));
            }
            ("advertise", _) => {
                let port = step.words.get(1).map_or(80, |port| port.parse().unwrap());
                seeds.inputs.push_back(Input::SetServices(web(port), Default::default()));
            }
            ("crash", Some(program)) => {
                seeds.inputs.push_back(Input::Candidacy(program.candidacy.0, CandidacyRequest::Fail));
            }
            ("work", Some(program)) => {
                program.candidacy = (CandidacyId(program.candidacy.0.0 + 1), false);
                let join = CandidacyRequest::Join { program: None, group: GROUP.to_owned(), shards: SHARDS };
                seeds.inputs.push_back(Input::Candidacy(program.candidacy.0, join));
            }
            ("release", Some(program)) => {
                if program.shards.is_empty() {
                    return Err(format!("line {}, RNG seed {rng_seed}: no shard to release", step.line));
                }
                let (shard, token, _) = program.shards.remove(0);
                let release = if step.has("failed") {
                    CandidacyRequest::ReleaseFailed
                } else {
                    CandidacyRequest::Release
                };
                seeds.inputs.push_back(Input::Candidacy(program.candidacy.0, release(vec![(shard, token)])));
            }
            ("after", Some(program)) => {
                let end = program.now + humantime::parse_duration(step.words[1]).unwrap();
                program.run_until(end, &mut seeds);
                for (key, expected) in step.options() {
                    let found = program.observe(key, &seeds);
                    if found != expected {
                        return Err(format!("line {}, RNG seed {rng_seed}: {key}={found}", step.line));
                    }
                }
                program.changes.clear();
            }
            _ => seeds.run(step),
        }
    }
    Ok(())
}

/// A peer, and what its application has seen.
struct Program {
    peer: Peer,
    now: Instant,
    resets: usize,
    is_active: bool,
    /// Whether the peer has had a health warning of failing work.
    has_warned: bool,
    campaign: (CampaignId, CampaignState),
    /// The latest candidacy, and whether the seeds have accepted it.
    candidacy: (CandidacyId, bool),
    /// The number of resigned campaigns. They are the oldest.
    resigned: u64,
    /// The token of each leadership so far.
    tokens: Vec<u64>,
    /// The shards that are not released, oldest first, each with its token and its loss.
    shards: Vec<(u32, u64, Option<LossReason>)>,
    /// The catalog that the shell serves, or `None` until the join returns.
    catalog: Option<Arc<Catalog>>,
    /// The changes of other members since the last check, each with the epoch of its view.
    changes: Vec<(Epoch, String)>,
}

impl Program {
    fn new(seeds: &[u16], rng_seed: u8) -> Self {
        let config = Config { seeds: seed_names(seeds), ..Config::default() };
        Program {
            peer: Peer::new(address(OWN_PORT), config, [rng_seed; 32]),
            now: Instant::START,
            resets: 0,
            is_active: false,
            has_warned: false,
            campaign: (CampaignId(0), CampaignState::Waiting),
            candidacy: (CandidacyId(0), false),
            resigned: 0,
            tokens: Vec::new(),
            shards: Vec::new(),
            catalog: None,
            changes: Vec::new(),
        }
    }

    fn run_until(&mut self, end: Instant, seeds: &mut Seeds) {
        for _ in 0..100_000 {
            if seeds.inputs.is_empty() {
                if self.peer.next_deadline() > end {
                    self.now = end;
                    return;
                }
                self.now = self.now.max(self.peer.next_deadline());
            }
            let effects = self.peer.step(self.now, seeds.inputs.pop_front().unwrap_or(Input::Wake));
            self.peer.verify();
            effects.into_iter().for_each(|effect| self.perform(effect, seeds));
            self.catalog = self.peer.complete_catalog().cloned().or(self.catalog.take());
        }
        panic!("the peer does not come to rest at {:?}", self.now);
    }

    fn perform(&mut self, effect: Effect, seeds: &mut Seeds) {
        match effect {
            Effect::OpenSession { seed, address, .. } => seeds.open(seed, &address),
            Effect::CloseSession(seed) => seeds.close(seed),
            Effect::SendToSeed { seed, message } => seeds.handle(seed, message),
            Effect::Dial { address, .. } => {
                seeds.inputs.push_back(Input::DialFailed { address, failure: DialFailure::Other });
            }
            Effect::Changed { epoch, changes } => {
                let changes = changes.iter().map(|change| describe(&change.event));
                let of_others = changes.filter(|(_, id)| id.address.port() != OWN_PORT);
                self.changes.extend(of_others.map(|(what, id)| (epoch, format!("{what}:{}", short(id)))));
            }
            Effect::EpochsReset => self.resets += 1,
            Effect::Active(activity) => self.is_active = activity.is_some(),
            Effect::Campaign(id, state) => {
                if let CampaignState::Leading { token, .. } = state {
                    self.tokens.push(token);
                }
                if id == self.campaign.0 {
                    self.campaign.1 = state;
                }
            }
            Effect::Candidacy(_, CandidacyEvent::Granted { shards, .. }) => {
                self.shards.extend(shards.into_iter().map(|(shard, token)| (shard, token, None)));
            }
            Effect::Candidacy(_, CandidacyEvent::Lost(reason)) => {
                self.shards.iter_mut().for_each(|(_, _, loss)| *loss = loss.or(Some(reason)));
            }
            Effect::Candidacy(_, CandidacyEvent::Joined) => self.candidacy.1 = true,
            Effect::Warn(text) => self.has_warned |= text.contains("keeps failing"),
            Effect::Exit(result) => panic!("the peer exits with {result:?}"),
            _ => {}
        }
    }

    fn observe(&self, key: &str, seeds: &Seeds) -> String {
        let Some(catalog) = &self.catalog else { return "none".to_owned() };
        let view = self.peer.view();
        let items: Vec<String> = match key {
            "cluster" => self.peer.cluster().iter().map(|id| char::from(id.0[0]).to_string()).collect(),
            "epoch" => vec![view.epoch.to_string()],
            "members" => {
                let tag = |role: &String| format!("+{role}");
                view.members()
                    .map(|it| short(it.id) + &it.tags.values().map(tag).collect::<String>())
                    .collect()
            }
            "id" => self.peer.incarnation().iter().map(|it| it.0.to_string()).collect(),
            "resets" => vec![self.resets.to_string()],
            "services" => catalog.endpoints("web").iter().map(|instance| short(instance.member)).collect(),
            "available" => catalog
                .available_endpoints("web")
                .iter()
                .map(|it| it.member.address.port().to_string())
                .collect(),
            "active" => vec![if self.is_active { "yes" } else { "no" }.to_owned()],
            "leader" => {
                let leaders = self.peer.known_leaders();
                let leader = leaders.announced.elections.get(ELECTION);
                let known = leader.filter(|_| !leaders.unknown.contains(ELECTION));
                known.iter().map(|campaign| campaign.member.address.port().to_string()).collect()
            }
            "campaign" => vec![match &self.campaign.1 {
                CampaignState::Waiting => "waiting".to_owned(),
                CampaignState::Leading { .. } => "leading".to_owned(),
                CampaignState::Lost(reason) => reason.to_string(),
                CampaignState::Rejected(rejection) => rejection.to_string(),
            }],
            "changes" => {
                let mut changes: Vec<String> =
                    self.changes.iter().map(|(_, change)| change.clone()).collect();
                changes.sort();
                changes
            }
            "views" => self.changes.chunk_by(|a, b| a.0 == b.0).map(|batch| batch[0].0.to_string()).collect(),
            "queue" => seeds.first_log().unwrap().queue.iter().map(|it| it.0.to_string()).collect(),
            "queued" => seeds.first_log().unwrap().queue.iter().map(|it| it.2.to_string()).collect(),
            "tokens" => self.tokens.iter().map(u64::to_string).collect(),
            "shards" => {
                let shards = self.shards.iter();
                shards
                    .map(|(shard, token, loss)| loss.map_or(format!("{shard}@{token}"), |it| it.to_string()))
                    .collect()
            }
            "owners" => {
                let owners = seeds.first_log().unwrap().group.owners.values();
                owners.map(|(owner, _)| owner.member.address.port().to_string()).collect()
            }
            "ports" => catalog.endpoints("web").iter().map(|it| it.instance.port.to_string()).collect(),
            "candidacy" => vec![if self.candidacy.1 { "joined" } else { "waiting" }.to_owned()],
            "declined" => seeds.first_log().unwrap().group.declined.iter().map(u32::to_string).collect(),
            "warned" => vec![if self.has_warned { "yes" } else { "no" }.to_owned()],
            "updates" => vec![seeds.updates.to_string()],
            _ => panic!("unknown key {key:?}"),
        };
        if items.is_empty() { "none".to_owned() } else { items.join(",") }
    }
}

fn short(id: MemberId) -> String {
    format!("{}#{}", id.address.port(), id.incarnation.0)
}

fn describe(event: &Event) -> (&'static str, MemberId) {
    match event {
        Event::Joined(member) => ("joined", member.id),
        Event::Replaced { new, .. } => ("replaced", new.id),
        Event::Updated(member) => ("updated", member.id),
        Event::Left(id) => ("left", *id),
        Event::Died(id, _) => ("died", *id),
    }
}
