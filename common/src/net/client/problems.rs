//! Fetches the list of a cluster's problems.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::observer::Observer;
use super::snapshot::observe_with_groups;
use crate::Feature;
use crate::base::clock::Clock;
use crate::health::problems::{Problem, ProblemList, Workload, kinds};
use crate::health::warnings::Received;
use crate::net::{Authenticator, Failure};
use crate::wire::message::{ProblemMessage, SeedStatus, SessionMessage};

/// How long a seed has before the next one is asked too.
const NEXT_SEED_AFTER: Duration = Duration::from_millis(500);

/// How long the other seeds have for a better answer, after one from an older seed or from a seed that is not ready. A seed
/// that is asked later has the same time.
const BETTER_ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// What one seed contributes.
enum Answer {
    List(ProblemList),
    /// A seed before 0.4.0 computes no list.
    Older(Box<(SeedStatus, Observer)>),
}

/// Returns the list of the first ready seed that answers, or else that of any seed. If none answers, that is the problem.
pub async fn fetch_problems(auth: &Authenticator, seeds: Vec<String>) -> ProblemList {
    let (mut seeds, mut queries) = (seeds.into_iter(), JoinSet::new());
    let (mut unready, mut older, mut errors) = (None, Vec::new(), Vec::new());
    let (clock, mut answered_at) = (Clock::start(), None);
    while seeds.len() > 0 || answered_at.is_none_or(|at| clock.now().since(at) < BETTER_ANSWER_WITHIN) {
        if let Some(seed) = seeds.next() {
            queries.spawn(query(auth.clone(), seed));
            answered_at = answered_at.map(|_| clock.now());
        }
        match timeout(NEXT_SEED_AFTER, queries.join_next()).await {
            Ok(Some(Ok(Ok(answer)))) => {
                answered_at = Some(clock.now());
                match answer {
                    Answer::List(list) if is_ready(&list) => return list,
                    Answer::List(list) => drop(unready.get_or_insert(list)),
                    Answer::Older(seed) => older.push(*seed),
                }
            }
            Ok(Some(Ok(Err(failure)))) => errors.push(failure.to_string()),
            Ok(Some(Err(error))) => errors.push(error.to_string()),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    match list_of_older(older).await {
        Ok(Some(list)) if is_ready(&list) || unready.is_none() => return list,
        Ok(_) => {}
        Err(failure) => errors.push(failure.to_string()),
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

async fn query(auth: Authenticator, seed: String) -> Result<Answer, Failure> {
    let mut session = Observer::open(&auth, &seed).await?;
    let status = session.status().await?;
    if session.supports(Feature::Problems) {
        request_problems(&mut session).await.map(Answer::List)
    } else {
        Ok(Answer::Older(Box::new((status, session))))
    }
}

/// Requests the list of a seed that supports version 7.
pub async fn request_problems(session: &mut Observer) -> Result<ProblemList, Failure> {
    let is_answer = |message| match message {
        SessionMessage::Problems(ProblemMessage::List(list)) => Some(*list),
        _ => None,
    };
    session.request(SessionMessage::Problems(ProblemMessage::Request), is_answer).await
}

/// Lists the warnings of older seeds and the outages of the work. Only one of those seeds sends its view.
async fn list_of_older(seeds: Vec<(SeedStatus, Observer)>) -> Result<Option<ProblemList>, Failure> {
    let (mut problems, mut outages) = (Vec::new(), Vec::new());
    for (status, session) in &seeds {
        problems.extend(
            status
                .warnings
                .iter()
                .map(|(text, _)| Problem::of_seed_warning(&status.seed, &Received::new(text))),
        );
        outages.push(session.outages().clone());
    }
    let Some((status, mut session)) = seeds.into_iter().min_by_key(|(status, _)| status.stale_for) else {
        return Ok(None);
    };
    problems.extend(Problem::of_unready_seed(&status));
    match observe_with_groups(&mut session).await {
        Ok((seen, groups)) => {
            let is_ready = status.stale_for.is_none();
            let work =
                Workload::new(&seen.catalog, &seen.leaders, groups, &seen.failures, &outages, is_ready);
            problems.extend(work.problems());
        }
        Err(failure) if problems.is_empty() => return Err(failure),
        Err(_) => {}
    }
    Ok(Some(ProblemList::new(Some(status.seed), problems)))
}
