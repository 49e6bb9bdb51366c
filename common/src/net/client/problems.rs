//! Fetches the list of a cluster's problems.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::observer::Observer;
use super::snapshot::observe_with_groups;
use crate::Version;
use crate::message::{ProblemMessage, SessionMessage};
use crate::net::{Authenticator, Failure};
use crate::problems::{Problem, ProblemList, Workload, kinds};

/// How long a seed has before the next one is asked too.
const NEXT_SEED_AFTER: Duration = Duration::from_millis(500);

/// Returns the list of the first ready seed that answers, or else that of any seed. If none answers, that is the problem.
pub async fn fetch_problems(auth: &Authenticator, seeds: Vec<String>) -> ProblemList {
    let (mut seeds, mut queries) = (seeds.into_iter(), JoinSet::new());
    let (mut unready, mut errors) = (None, Vec::new());
    loop {
        if let Some(seed) = seeds.next() {
            let auth = auth.clone();
            queries.spawn(async move { request_problems(&mut Observer::open(&auth, &seed).await?).await });
        }
        match timeout(NEXT_SEED_AFTER, queries.join_next()).await {
            Ok(Some(Ok(Ok(list))))
                if list.count(&kinds::NO_QUORUM) + list.count(&kinds::SEED_NOT_READY) == 0 =>
            {
                return list;
            }
            Ok(Some(Ok(Ok(list)))) => drop(unready.get_or_insert(list)),
            Ok(Some(Ok(Err(failure)))) => errors.push(failure.to_string()),
            Ok(Some(Err(error))) => errors.push(error.to_string()),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    unready.unwrap_or_else(|| {
        let problem = Problem::new(&kinds::NO_SEED, "", "no seed answers");
        ProblemList::new(None, vec![problem.with_detail(&format!("no seed answers: {}", errors.join("; ")))])
    })
}

/// Requests one seed's list. That of an older seed has only its own warnings and the outages of the work.
pub async fn request_problems(session: &mut Observer) -> Result<ProblemList, Failure> {
    let status = session.status().await?;
    if session.supports(Version::SEVENTH) {
        let is_answer = |message| match message {
            SessionMessage::Problems(ProblemMessage::List(list)) => Some(*list),
            _ => None,
        };
        return session.request(SessionMessage::Problems(ProblemMessage::Request), is_answer).await;
    }
    let mut problems = Vec::from_iter(Problem::of_unready_seed(&status));
    problems
        .extend(status.warnings.iter().map(|(warning, _)| Problem::of_seed_warning(&status.seed, warning)));
    match observe_with_groups(session).await {
        Ok((seen, groups)) => {
            let (outages, is_ready) = ([session.outages().clone()], status.stale_for.is_none());
            problems.extend(
                Workload::new(&seen.catalog, &seen.leaders, groups, &seen.failures, &outages, is_ready)
                    .problems(),
            );
        }
        Err(failure) if problems.is_empty() => return Err(failure),
        Err(_) => {}
    }
    Ok(ProblemList::new(Some(status.seed), problems))
}
