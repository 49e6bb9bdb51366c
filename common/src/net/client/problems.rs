//! Fetches the list of a cluster's problems.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::observer::Observer;
use crate::base::clock::Clock;
use crate::health::problems::{Problem, ProblemList, kinds};
use crate::net::{Authenticator, Failure};
use crate::wire::message::{ProblemMessage, SessionMessage};

/// How long a seed has before the next one is asked too.
const NEXT_SEED_AFTER: Duration = Duration::from_millis(500);

/// How long the other seeds have for a better answer, after one from a seed that is not ready. A seed that
/// is asked later has the same time.
const BETTER_ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Returns the list of the first ready seed that answers, or else that of any seed. If none answers, that is the problem.
pub async fn fetch_problems(auth: &Authenticator, seeds: Vec<String>) -> ProblemList {
    let (mut seeds, mut queries) = (seeds.into_iter(), JoinSet::new());
    let (mut unready, mut errors) = (None, Vec::new());
    let (clock, mut answered_at) = (Clock::start(), None);
    while seeds.len() > 0 || answered_at.is_none_or(|at| clock.now().since(at) < BETTER_ANSWER_WITHIN) {
        if let Some(seed) = seeds.next() {
            queries.spawn(query(auth.clone(), seed));
            answered_at = answered_at.map(|_| clock.now());
        }
        match timeout(NEXT_SEED_AFTER, queries.join_next()).await {
            Ok(Some(Ok(Ok(list)))) if is_ready(&list) => return list,
            Ok(Some(Ok(Ok(list)))) => {
                answered_at = Some(clock.now());
                unready.get_or_insert(list);
            }
            Ok(Some(Ok(Err(failure)))) => errors.push(failure.to_string()),
            Ok(Some(Err(error))) => errors.push(error.to_string()),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    unready.unwrap_or_else(|| {
        let summary = "no seed answers";
        let problem = Problem::new(&kinds::NO_SEED, "", summary);
        ProblemList::new(None, vec![problem.with_detail(&format!("{summary}: {}", errors.join("; ")))])
    })
}

fn is_ready(list: &ProblemList) -> bool {
    list.count(&kinds::NO_QUORUM) + list.count(&kinds::SEED_NOT_READY) == 0
}

async fn query(auth: Authenticator, seed: String) -> Result<ProblemList, Failure> {
    let mut session = Observer::open(&auth, &seed).await?;
    // The status shows whether the cluster's version is too old.
    session.status().await?;
    request_problems(&mut session).await
}

/// Requests the list of one seed.
pub async fn request_problems(session: &mut Observer) -> Result<ProblemList, Failure> {
    let is_answer = |message| match message {
        SessionMessage::Problems(ProblemMessage::List(list)) => Some(*list),
        _ => None,
    };
    session.request(SessionMessage::Problems(ProblemMessage::Request), is_answer).await
}
