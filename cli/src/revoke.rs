//! `coterie revoke`: revokes a member, a token or a person's tokens in a secure cluster.

use std::path::PathBuf;
use std::time::Duration;

use coterie_common::base::limits::{ADDRESS_BAR_TIME, LEASE_RANGE, REGISTRATION_TIME_MAX};
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer};
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, Failure, diagnostics};
use coterie_common::wire::message::{Revoked, SessionMessage};
use coterie_common::{MemberId, RejectReason, Rejection};

use crate::seed_client::{AnySeed, find_member, find_own_seeds, print};
use crate::tokens::advice::lockout;
use crate::tokens::inventory::{FULL_WAIT, Inventory, SHORT_WAIT};
use crate::tokens::listed::ListedToken;

/// Revokes `member` with its token, or the token in the file `token`.
pub async fn revoke(seed: AnySeed, member: Option<String>, token: Option<PathBuf>) -> Result<(), Failure> {
    let revoked = match (&member, &token) {
        (Some(member), _) => Revoked::Member(resolve_member(&seed, member).await?),
        (None, Some(file)) => Revoked::Token(read_token(file)?.id()),
        (None, None) => return Err(Failure::usage("nothing to revoke; pass a member or --token")),
    };
    // The revocation drops the records of the renewals.
    let inventory = Inventory::fetch(&seed, SHORT_WAIT).await;
    let notice = match (&inventory, revoked.member()) {
        (Ok(inventory), member) => member.and_then(|member| renewal_notice(inventory, member)),
        (Err(failure), _) if seed.secure_list().is_some() => {
            Some(format!("cannot check which members hold a renewed token: {failure}"))
        }
        (Err(_), _) => None,
    };
    let result = revoke_with_warnings(&seed, revoked, inventory.as_ref().ok()).await;
    notice.inspect(|notice| diagnostics::print_line(notice));
    result
}

/// Names the other members that `revoked` locks out, and then sends it.
async fn revoke_with_warnings(
    seed: &AnySeed,
    revoked: Revoked,
    inventory: Option<&Inventory>,
) -> Result<(), Failure> {
    let target = revoked.member().map(|member| member.address);
    let is_affected = |token: &&ListedToken| {
        revoked == Revoked::Token(token.summary.id)
            || target.is_some_and(|it| token.summary.members.contains(&it))
    };
    let affected = inventory.iter().flat_map(|it| &it.tokens).filter(is_affected);
    affected.filter_map(|token| lockout(token, target)).for_each(|line| diagnostics::print_line(&line));
    send_to_seeds(seed, revoked).await?;
    report_success(revoked)
}

/// Names the token to which `member` has renewed, because its revocation leaves that token valid.
fn renewal_notice(inventory: &Inventory, member: MemberId) -> Option<String> {
    let is_held =
        |it: &&ListedToken| !it.summary.is_revoked && it.summary.renewals.incoming.contains(&member.address);
    let token = inventory.tokens.iter().find(is_held)?;
    Some(format!(
        "the member also holds {}. The revocation bars it for {}, but its holder can still read, and join at another \
         address. To revoke that token, run `coterie revoke --token-id {}`",
        token.label(),
        member.address,
        token.summary.id
    ))
}

/// Revokes the token that `coterie tokens` lists under `id`. The seeds supply its expiry, which a revocation includes.
pub async fn revoke_listed_token(seed: AnySeed, id: String) -> Result<(), Failure> {
    let inventory = Inventory::fetch(&seed, FULL_WAIT).await?;
    // A revocation is permanent, and a name may pass to a token's replacement.
    match inventory.select(&id)?[..] {
        [token] if token.has_id(&id) => {
            revoke_with_warnings(&seed, Revoked::Token(token.summary.id), Some(&inventory)).await
        }
        _ => Err(Failure::usage(format!(
            "--token-id takes an ID, not a name; `coterie tokens {id}` shows the IDs, and --name revokes a person's tokens"
        ))),
    }
}

/// Revokes every token of the person or job `name` that the seeds know.
pub async fn revoke_name(seed: AnySeed, name: String) -> Result<(), Failure> {
    let inventory = Inventory::fetch(&seed, FULL_WAIT).await?;
    let named = inventory.select(&name)?.into_iter().filter(|token| token.name() == Some(&name));
    let (of_team, own): (Vec<_>, Vec<_>) = named.partition(|token| token.can_join());
    if own.is_empty() {
        return Err(Failure::usage(format!(
            "{name} is not the name of a person's or a job's token; revoke a team's join token with --token-id"
        )));
    }
    // A token of a former seed becomes valid again if that seed returns.
    let remaining = own.into_iter().filter(|it| !it.summary.is_revoked && it.now <= it.summary.id.until());
    let mut shortfall = None;
    for token in remaining {
        match send_to_seeds(&seed, Revoked::Token(token.summary.id)).await {
            Ok(()) => _ = print(&format!("revoked {}", token.label()))?,
            Err(failure) => shortfall = Some(failure),
        }
    }
    shortfall.map_or(Ok(()), Err)?;
    if inventory.is_stale {
        return Err(Failure::running(format!(
            "no seed is in sync, so {name} may have further tokens; repeat the command"
        )));
    }
    let others = if of_team.is_empty() { "" } else { "; the join tokens with this name stay valid" };
    print(&format!("every recorded token of {name} is revoked or expired{others}")).map(drop)
}

/// Revokes `member`, and leaves its token valid for other addresses.
pub async fn revoke_member_only(seed: AnySeed, member: String) -> Result<(), Failure> {
    let revoked = Revoked::MemberOnly(resolve_member(&seed, &member).await?);
    send_to_seeds(&seed, revoked).await?;
    report_success(revoked)
}

/// Sends the revocation to each seed in turn, until a majority has recorded it. Only a failure prints the seeds' errors.
///
/// A seed that has granted the member a lease rejects the request at first, and sends its result when the lease has
/// expired. The other seeds are contacted meanwhile, so that their grants expire at the same time.
async fn send_to_seeds(seed: &AnySeed, revoked: Revoked) -> Result<(), Failure> {
    let mut progress = Progress::default();
    let mut waiting = Vec::new();
    let names = seed.addresses_for_change()?;
    for name in &names {
        let auth = seed.auth_for(name)?;
        find_own_seeds(&auth, names.clone()).await;
        let mut session = match open(&auth, name).await {
            Ok(session) => session,
            Err(failure) => {
                progress.errors.push(failure);
                continue;
            }
        };
        // This seed would only log a denial. If no seed has accepted the request, its answer explains why.
        if (progress.missing.is_some() || !waiting.is_empty()) && !seed.holds_key_of(&auth, name) {
            continue;
        }
        session.send(SessionMessage::Revoke(revoked));
        let answer = answer(&mut session, Duration::ZERO).await;
        let is_withheld =
            matches!(&answer, Ok(Err(rejection)) if rejection.reason == RejectReason::LeaseGranted);
        if progress.add(&session, answer) {
            return Ok(());
        }
        waiting.extend(is_withheld.then_some(session));
    }
    for mut session in waiting {
        let answer = answer(&mut session, *LEASE_RANGE.end()).await;
        if progress.add(&session, answer) {
            return Ok(());
        }
    }
    progress.errors.iter().for_each(|failure| diagnostics::print_line(&failure.to_string()));
    Err(Failure::running(progress.shortfall()))
}

/// Opens a session with a seed. The round trip fails if the cluster's version is too old.
async fn open(auth: &Authenticator, name: &str) -> Result<Observer, Failure> {
    let mut session = Observer::open(auth, name).await?;
    session.round_trip().await?;
    Ok(session)
}

/// A seed's answer: how many more seeds must record the revocation, or why the answering seed has not recorded it.
type Answer = Result<Result<u32, Rejection>, Failure>;

/// Waits for a seed's answer, for at most two request timeouts plus `extra`. The seed first catches up with the leader, and
/// then forwards the request.
async fn answer(session: &mut Observer, extra: Duration) -> Answer {
    let is_answer = |message| match message {
        SessionMessage::Revocation(answer) => Some(answer),
        _ => None,
    };
    session.wait_for(2 * REGISTRATION_TIME_MAX.get() + ANSWER_TIME_MAX + extra, is_answer).await
}

/// What the seeds have answered so far.
#[derive(Default)]
struct Progress {
    /// How many more seeds must record the revocation, according to the lowest answer so far.
    missing: Option<u32>,
    /// Whether a seed has reported that the member is gone.
    is_gone: bool,
    /// Why each other seed has not recorded the revocation.
    errors: Vec<Failure>,
}

impl Progress {
    /// Adds an answer, and prints it if it announces a wait. Returns whether the revocation has taken effect.
    fn add(&mut self, session: &Observer, answer: Answer) -> bool {
        match answer {
            Ok(Ok(missing)) => self.missing = Some(self.missing.map_or(missing, |known| known.min(missing))),
            // The other seeds may have completed the revocation first.
            Ok(Err(rejection)) if rejection.reason == RejectReason::NotMember => self.is_gone = true,
            Ok(Err(rejection)) if rejection.reason == RejectReason::LeaseGranted => {
                diagnostics::print_line(&format!("waiting for {}: {}", session.name(), rejection.message()));
            }
            Ok(Err(rejection)) => self.errors.push(session.failure(&rejection.to_string())),
            Err(failure) => self.errors.push(failure),
        }
        self.missing == Some(0)
    }

    /// Returns the error message for a revocation that has not taken effect.
    fn shortfall(&self) -> String {
        match self.missing {
            _ if self.is_gone => {
                "the member is gone, but it may have left or died before the revocation took effect; if it rejoins, \
                 revoke it again"
                    .to_owned()
            }
            Some(more) => format!(
                "not revoked yet: {more} more of the seeds must accept it; repeat the command on their hosts"
            ),
            None => "not revoked: no seed accepted the request".to_owned(),
        }
    }
}

fn report_success(revoked: Revoked) -> Result<(), Failure> {
    print(&match revoked {
        Revoked::Member(_) => "revoked: the member is removed and needs a new token to rejoin".to_owned(),
        Revoked::MemberOnly(member) => format!(
            "revoked: the member is removed, and {} is barred for {} minutes; its token is not revoked",
            member.address,
            ADDRESS_BAR_TIME.as_secs() / 60
        ),
        Revoked::Token(_) => "revoked: the token admits no new members, readers or operators".to_owned(),
    })
    .map(drop)
}

async fn resolve_member(seed: &AnySeed, member: &str) -> Result<MemberId, Failure> {
    let address = crate::member_name::resolve_member(seed, member).await?;
    let (roster, _) = seed.members().await?;
    Ok(find_member(&roster, address)?.id)
}
