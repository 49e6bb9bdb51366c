//! Seed selection for the operator commands, and the command `send`. Each command opens an observer session on a seed's
//! cluster port.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::health::problems::ProblemList;
use coterie_common::health::wording::UNCONFIRMED;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::diagnostics;
use coterie_common::net::failover::open_first;
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer};
use coterie_common::net::options::parse_target;
use coterie_common::net::own_host::route_own_seeds;
use coterie_common::net::problems::fetch_problems;
use coterie_common::net::seed_source::{SeedSource, read_bounded};
use coterie_common::net::token_file::LastToken;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{Credentials, Roster, SeedStatus, SessionMessage};
use coterie_common::{Address, Member, Rejection, SeedKey, Token};
use tokio::time::timeout;

use crate::config_directory::{self, JOIN_TOKEN, OPERATOR_TOKEN, token_beside};
use crate::seed_key::find_seed_key;
use crate::wait_notice::with_notice;

/// How long a change to the seed set may take before the command prints what it is waiting for.
const WAIT_NOTICE_AFTER: Duration = Duration::from_secs(2);

/// Options that select the seed to contact and the credentials to present.
#[derive(Args, Clone, Debug, Default)]
pub struct AnySeed {
    /// Contact only this seed [default: try each seed in the seed list until one answers]
    #[arg(long, value_name = "IP:PORT", env = "COTERIE_SEED", value_parser = parse_target, help_heading = "Connection")]
    seed: Option<String>,
    /// Seed list file [default: config.csv, or seeds.csv in ~/.config/coterie or /etc/coterie]
    ///
    /// The current directory may also have config.txt or config.json.
    #[arg(long, value_name = "FILE", env = "COTERIE_CONFIG", help_heading = "Connection")]
    config: Option<PathBuf>,
    /// The seeds, instead of a seed list file; KEY@HOST:PORT in a secure cluster [example: seed1:5011,seed2:5011]
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        env = "COTERIE_SEEDS",
        value_delimiter = ',',
        conflicts_with = "config"
    )]
    #[arg(help_heading = "Connection")]
    seeds: Vec<String>,
    /// File with a token. In a secure cluster each kind allows reads, and an operator's token also backups or drains
    ///
    /// The default is join.token beside the seed list. In ~/.config/coterie and /etc/coterie, operator.token comes first.
    #[arg(long, value_name = "FILE", env = "COTERIE_TOKEN_FILE", help_heading = "Security")]
    token_file: Option<PathBuf>,
    #[arg(skip)]
    last_token: LastToken,
    /// Private key file of the contacted seed, which allows reads and changes in a secure cluster
    ///
    /// The default is seed_{ip}_{port}.key in the current directory, beside the seed list, or in /etc/coterie. The key of a
    /// different seed allows reads only.
    #[arg(long, value_name = "FILE", env = "COTERIE_KEY_FILE", help_heading = "Security")]
    key_file: Option<String>,
    /// The seed list, once it is read. A pipe can be read only once, and each warning should appear once.
    #[arg(skip)]
    list: OnceLock<SeedList>,
}

impl AnySeed {
    /// Selects the seeds of the file `config`, or of the default seed list.
    pub(crate) fn of_list(config: Option<PathBuf>) -> Self {
        AnySeed { config, ..AnySeed::default() }
    }

    /// Returns the addresses of the seeds to try, in order.
    pub(crate) fn addresses(&self) -> Result<Vec<String>, Failure> {
        if let Some(seed) = &self.seed {
            return Ok(vec![seed.clone()]);
        }
        Ok(self.read_seed_list()?.seeds.iter().map(ToString::to_string).collect())
    }

    /// Like [`addresses`](Self::addresses), but starts with the seeds whose key this host has, and then those on this host.
    /// The others may refuse a change or a backup, and log that.
    pub(crate) fn addresses_for_change(&self) -> Result<Vec<String>, Failure> {
        let (mut names, auth) = (self.addresses()?, self.auth()?);
        names.sort_by_cached_key(|name| {
            let is_local = name.parse().is_ok_and(|seed: Address| UdpSocket::bind((seed.ip(), 0)).is_ok());
            (!self.holds_key_of(&auth, name), !is_local)
        });
        Ok(names)
    }

    /// Returns whether this host has the private key that `auth` knows for the seed `name`.
    pub(crate) fn holds_key_of(&self, auth: &Authenticator, name: &str) -> bool {
        let key = self.seed_key(auth, name).ok().flatten();
        key.is_some_and(|key| auth.seed_key(name) == Some(key.secret.public()))
    }

    fn source(&self) -> Result<SeedSource, Failure> {
        // `--seed` needs no list, and may name a seed of another cluster, such as the demo.
        let applies = |file: &PathBuf| {
            self.seed.as_ref().is_none_or(|name| {
                let list = read_bounded(file).ok().and_then(|bytes| SeedList::parse_bytes(file, &bytes).ok());
                list.is_some_and(|list| list.seeds.iter().any(|seed| seed.to_string() == *name))
            })
        };
        SeedSource::find(self.config.as_deref(), &self.seeds).or_else(|failure| {
            config_directory::seed_lists().find(applies).map(SeedSource::File).ok_or(failure)
        })
    }

    pub(crate) fn has_token_option(&self) -> bool {
        self.token_file.is_some()
    }

    /// Returns the file of `--token-file`, or else a default one. A key allows more than the host's join token.
    pub(crate) fn token_file(&self) -> Option<PathBuf> {
        self.token_file.clone().or_else(|| {
            let (source, list) = (self.source().ok()?, self.secure_list()?);
            let file = source.file()?;
            let has_key = || !matches!(find_seed_key(self.key_file.as_deref(), file, list, ""), Ok(None));
            token_beside(file, OPERATOR_TOKEN)
                .or_else(|| token_beside(file, JOIN_TOKEN).filter(|_| !has_key()))
        })
    }

    fn read_seed_list(&self) -> Result<&SeedList, Failure> {
        if let Some(list) = self.list.get() {
            return Ok(list);
        }
        let list = self.source()?.load()?;
        Ok(self.list.get_or_init(|| list))
    }

    /// Builds the authenticator from the seed list's keys and the join token. With `--seed` and no seed list, the
    /// cluster is assumed to be insecure.
    pub(crate) fn auth(&self) -> Result<Authenticator, Failure> {
        let auth = match self.source() {
            Err(_) if self.seed.is_some() => Authenticator::default(),
            Ok(_) | Err(_) => Authenticator::for_seeds(&self.read_seed_list()?.seeds)?,
        };
        if let Some(file) = &self.token_file() {
            auth.set_credentials(Credentials { member: None, token: Some(self.last_token.read(file)?) });
        }
        Ok(auth)
    }

    /// Returns the command's token, if it names a person or a job and the cluster is secure.
    pub(crate) fn named_token(&self) -> Result<Option<Token>, Failure> {
        let token = self.token_file().map(|file| self.last_token.read(&file)).transpose()?;
        Ok(token.filter(|token| token.holder().is_some() && self.secure_list().is_some()))
    }

    /// Builds the authenticator for a session with the seed `name`. It presents a seed's key if this host has one.
    pub(crate) fn auth_for(&self, name: &str) -> Result<Authenticator, Failure> {
        let auth = self.auth()?;
        self.seed_key(&auth, name)?.inspect(|key| auth.set_key(key));
        Ok(auth)
    }

    /// Returns a seed's key, preferably that of `name`, if the cluster is secure and this host has one.
    pub(crate) fn seed_key(&self, auth: &Authenticator, name: &str) -> Result<Option<SeedKey>, Failure> {
        if auth.is_secure() {
            let source = self.source()?;
            let list_file = source.file().unwrap_or(Path::new(""));
            let key = find_seed_key(self.key_file.as_deref(), list_file, self.read_seed_list()?, name)?;
            match (key, &self.key_file) {
                (Some(key), _) => return Ok(Some(key)),
                (None, Some(file)) if self.token_file.is_none() => {
                    return Err(Failure::usage(format!("--key-file {file}: no such file")));
                }
                (None, _) => {}
            }
        }
        Ok(None)
    }

    /// Runs `request` against each seed in turn and returns the first success, or every seed's error.
    pub(crate) async fn query<T>(
        &self,
        request: impl AsyncFn(Observer) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.query_in_order(self.addresses()?, request).await
    }

    /// Like [`query`](Self::query), for the seeds `names`.
    pub(crate) async fn query_in_order<T>(
        &self,
        names: Vec<String>,
        request: impl AsyncFn(Observer) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut attempts = Attempts::new(self, names)?;
        while let Some(session) = attempts.next_session().await {
            let name = session.name().to_owned();
            match with_notice(&name, request(session)).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => attempts.record(failure),
            }
        }
        Err(attempts.into_error().unwrap_or_else(no_seed))
    }

    /// Fetches one seed's status. A seed that has not joined a cluster has little to report, so its status counts only
    /// if no other seed answers.
    pub(crate) async fn status(&self) -> Result<SeedStatus, Failure> {
        Ok(self.status_with_session().await?.0)
    }

    /// Like [`status`](Self::status), and keeps the session open for further requests.
    pub(crate) async fn status_with_session(&self) -> Result<(SeedStatus, Observer), Failure> {
        let unjoined_status = Cell::new(None);
        let fetch_status = async |mut session: Observer| {
            let status = session.status().await?;
            if !status.seeds.is_empty() {
                return Ok((status, session));
            }
            let failure = session.failure("has not joined a cluster yet");
            unjoined_status.set(Some((status, session)));
            Err(failure)
        };
        let answer = self.query(fetch_status).await;
        answer.or_else(|failure| unjoined_status.take().ok_or(failure))
    }

    /// Fetches the member list, and the status of the seed that served it.
    pub(crate) async fn members(&self) -> Result<(Roster, SeedStatus), Failure> {
        let request = async |mut session: Observer| {
            // A pong may arrive before the answer.
            let is_answer = |message| match message {
                SessionMessage::Whole { roster, .. } => Some(roster.into_inner()),
                _ => None,
            };
            let roster = session.request(SessionMessage::Observe { linearizable: false }, is_answer).await?;
            Ok((roster, session.status().await?))
        };
        self.query(request).await
    }

    /// Fetches the cluster's problems.
    pub(crate) async fn problems(&self) -> Result<ProblemList, Failure> {
        let names = self.addresses()?;
        let auth = self.auth_for(names.first().ok_or_else(no_seed)?)?;
        find_own_seeds(&auth, names.clone()).await;
        Ok(fetch_problems(&auth, names).await)
    }

    /// Returns the directory of the seed list file, unless `--seed` selects the seed.
    pub(crate) fn list_directory(&self) -> Option<PathBuf> {
        let source = self.source().ok().filter(|_| self.has_list())?;
        source.file()?.parent().map(Path::to_owned)
    }

    /// Returns the seed list, if there is one and the cluster is secure.
    pub(crate) fn secure_list(&self) -> Option<&SeedList> {
        self.read_seed_list().ok().filter(|list| list.is_secure())
    }

    /// Returns whether the seed list has a key for the seed `name`.
    pub(crate) fn has_key_of(&self, name: &str) -> bool {
        self.secure_list().is_some_and(|list| list.seeds.iter().any(|seed| seed.to_string() == name))
    }

    /// Whether the seeds come from a seed list and not from `--seed`.
    pub(crate) fn has_list(&self) -> bool {
        self.seed.is_none()
    }
}

/// Looks for those of the seeds `names` that run on this host behind NAT. Only a command's first call does so.
pub(crate) async fn find_own_seeds(auth: &Authenticator, names: impl IntoIterator<Item = String>) {
    static HAS_LOOKED: AtomicBool = AtomicBool::new(false);
    if !HAS_LOOKED.swap(true, Ordering::Relaxed) {
        route_own_seeds(auth, names).await;
    }
}

/// The state of a command that tries the seeds in turn.
pub(crate) struct Attempts {
    /// The seeds that have not been tried yet.
    seeds: VecDeque<(String, Authenticator)>,
    /// The error of each other seed, and whether that seed was reached.
    errors: Vec<(bool, Failure)>,
}

impl Attempts {
    /// Prepares to try the seeds `names` in order.
    pub(crate) fn new(seed: &AnySeed, names: Vec<String>) -> Result<Self, Failure> {
        let mut attempts = Attempts { seeds: VecDeque::new(), errors: Vec::new() };
        for name in names {
            match seed.auth_for(&name) {
                Ok(auth) => attempts.seeds.push_back((name, auth)),
                Err(failure) if attempts.seeds.is_empty() => return Err(failure),
                // An earlier seed may answer, so the key of this one may not be needed.
                Err(failure) => attempts.errors.push((false, failure)),
            }
        }
        Ok(attempts)
    }

    /// Opens a session with the next seed that answers. Returns `None` when no seed is left.
    pub(crate) async fn next_session(&mut self) -> Option<Observer> {
        let (first, auth) = self.seeds.front()?.clone();
        find_own_seeds(&auth, self.seeds.iter().map(|(name, _)| name.clone())).await;
        with_notice(&first, open_first(&mut self.seeds, |failure| self.errors.push((false, failure)))).await
    }

    /// Records the error of the session that `next_session` last opened.
    pub(crate) fn record(&mut self, failure: Failure) {
        self.errors.push((true, failure));
    }

    /// Returns an error that names each seed with its cause. The seeds that were reached come first, because their
    /// errors say more.
    pub(crate) fn into_error(mut self) -> Option<Failure> {
        self.errors.sort_by_key(|(was_reached, _)| !was_reached);
        let causes: Vec<String> = self.errors.iter().map(|(.., failure)| failure.to_string()).collect();
        Some(match self.errors.first()? {
            (.., Failure::Usage(_)) => Failure::usage(causes.join("; ")),
            (.., Failure::Running(_)) => Failure::running(causes.join("; ")),
        })
    }
}

/// Returns the member at `address`, or an error for the operator.
pub(crate) fn find_member(roster: &Roster, address: Address) -> Result<&Member, Failure> {
    let found =
        roster.members.iter().map(|(member, _)| &**member).find(|member| member.id.address == address);
    found.ok_or_else(|| Failure::running(format!("{address} is not a member; see `coterie members`")))
}

pub(crate) fn no_seed() -> Failure {
    Failure::usage("no seed to contact; pass --seed, --seeds or --config")
}

/// Writes a line to stdout. Returns `false` if the pipe is closed, which is not an error.
pub(crate) fn print(line: &str) -> Result<bool, Failure> {
    match writeln!(io::stdout(), "{}", coterie_common::base::log_event::escape_controls_in_lines(line)) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns a warning if the seed is out of sync with the cluster.
pub(crate) fn staleness_warning(status: &SeedStatus) -> Option<String> {
    let seed = &status.seed;
    let age = status.stale_for?.as_secs();
    Some(format!("this data may be stale: for {age} s, {seed} has been out of sync with the cluster"))
}

/// Returns a warning if the seed is out of sync with the cluster. `holders` is `leaders` or `owners`.
pub(crate) fn unconfirmed_warning(status: &SeedStatus, holders: &str) -> Option<String> {
    staleness_warning(status).map(|warning| format!("{warning}; {holders} are {UNCONFIRMED}"))
}

/// Runs `coterie send`: asks a seed to pass `text` to a peer for broadcast.
pub async fn send(seed: AnySeed, text: String) -> Result<(), Failure> {
    let mut attempts = Attempts::new(&seed, seed.addresses()?)?;
    while let Some(mut session) = attempts.next_session().await {
        // The round trip fails if the cluster's version is too old.
        if let Err(failure) = session.round_trip().await {
            attempts.record(failure);
            continue;
        }
        let via = session.me().to_string();
        let request = SessionMessage::Broadcast { content: text.clone().into(), via };
        let is_result = |message| match message {
            SessionMessage::BroadcastResult(result) => Some(result),
            _ => None,
        };
        // If the answer is lost, the seed may still have forwarded the message. A retry could broadcast it twice.
        match session.request(request, is_result).await? {
            Ok(peer) => return print(&format!("passed to {peer} for broadcast")).map(drop),
            Err(reason) => attempts.record(session.failure(&reason)),
        }
    }
    Err(attempts.into_error().unwrap_or_else(no_seed))
}

/// Waits for the answer for as long as a seed may take to find a leader. Prints a notice after `WAIT_NOTICE_AFTER`.
pub(crate) async fn wait_for_change<T>(
    session: &mut Observer,
    is_answer: impl FnMut(SessionMessage) -> Option<Result<T, Rejection>>,
) -> Result<Result<T, Rejection>, Failure> {
    let name = session.name().to_owned();
    // The request was sent, so it may take effect even if the answer is lost.
    let unknown = |failure: Failure| {
        Failure::running(format!("{failure}; the change may still take effect, so check `coterie status`"))
    };
    let time_limit = REGISTRATION_TIME_MAX.get() + ANSWER_TIME_MAX;
    let mut answered = pin!(async { session.wait_for(time_limit, is_answer).await.map_err(unknown) });
    if let Ok(answer) = timeout(WAIT_NOTICE_AFTER, &mut answered).await {
        return answer;
    }
    let max_secs = REGISTRATION_TIME_MAX.get().as_secs();
    diagnostics::print_line(&format!(
        "{name} has not answered yet; it waits up to {max_secs} s for a leader with a quorum"
    ));
    answered.await
}
