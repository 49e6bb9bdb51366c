//! `coterie watch`: prints the changes of a running cluster's view.

use std::time::Duration;

use coterie_common::clock::Clock;
use coterie_common::message::{ClusterId, SessionMessage};
use coterie_common::net::Failure;
use coterie_common::net::diagnostics;
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer, PING_EVERY};
use coterie_common::net::process::stop_signal;
use coterie_common::{Change, Epoch, Event, Incarnation, Instant, MemberId, View};
use tokio::time::{sleep, timeout_at};

use crate::ask::{AnySeed, age_of, no_seed, print};

/// The pause before the seeds are tried again.
const REOPEN_EVERY: Duration = Duration::from_secs(1);

/// Prints view changes until `limit` expires or a stop signal arrives.
pub async fn watch(seed: AnySeed, limit: Option<Duration>) -> Result<(), Failure> {
    // As PID 1 of a container, the process would ignore Ctrl-C without a handler.
    tokio::select! {
        watched = keep_watching(&seed, limit) => watched,
        () = stop_signal() => Ok(()),
    }
}

/// Follows one seed at a time. If the session ends, tries the seeds in turn until one answers.
async fn keep_watching(seed: &AnySeed, limit: Option<Duration>) -> Result<(), Failure> {
    let clock = Clock::start();
    let end = limit.map(|limit| clock.now() + limit);
    let names = seed.names()?;
    let mut shown = Shown::default();
    let mut said = None;
    let mut unreached = None;
    loop {
        for name in &names {
            if end.is_some_and(|end| clock.now() >= end) && shown.has_begun {
                return Ok(());
            }
            let mut session = match Observer::open(&seed.guard_for(name)?, name).await {
                Ok(session) => session,
                Err(failure) => {
                    unreached = Some(failure);
                    continue;
                }
            };
            let Err(failure) = follow(&mut session, &mut shown, &clock, end).await else { return Ok(()) };
            if shown.has_begun && !std::mem::replace(&mut shown.is_interrupted, true) {
                diagnostics::say(&format!("coterie: {failure}; trying again"));
            }
            said = Some(failure);
        }
        // If no seed has ever answered, the configuration is probably wrong. Fail instead of waiting.
        if !shown.has_begun {
            return Err(said.or(unreached).unwrap_or_else(no_seed));
        }
        sleep(REOPEN_EVERY).await;
    }
}

/// Prints the changes from one session until `end`. Returns an error if the session ends first.
///
/// The first view may arrive after `end`, because attempts on other seeds may have used up the time.
async fn follow(
    session: &mut Observer,
    shown: &mut Shown,
    clock: &Clock,
    end: Option<Instant>,
) -> Result<(), Failure> {
    session.say(SessionMessage::Cluster(None));
    session.say(SessionMessage::Observe { linearizable: false });
    session.say(SessionMessage::StatusRequest);
    shown.is_checking = false;
    let patience = clock.now() + ANSWER_TIME_MAX;
    loop {
        let end = end.map(|end| if shown.has_begun { end } else { end.max(patience) });
        let ping_at = clock.now() + PING_EVERY;
        let until = end.map_or(ping_at, |end| end.min(ping_at));
        match timeout_at(clock.timer(until), session.next()).await {
            Ok(message) => {
                let message = message?;
                // A seed that has just started sends its cluster ID and then rejects the session, because it knows no
                // leader yet. So only a member list counts as a reconnection.
                let tells = matches!(message, SessionMessage::Whole { .. });
                if tells && std::mem::take(&mut shown.is_interrupted) {
                    diagnostics::say(&format!("coterie: reconnected to {}", session.name()));
                }
                for line in changed(shown, message, session) {
                    if !print(&line)? {
                        return Ok(());
                    }
                }
            }
            Err(_) if end.is_some_and(|end| clock.now() >= end) => {
                return if shown.has_begun {
                    Ok(())
                } else {
                    Err(session.failure("did not send the member list in time"))
                };
            }
            // The seed may be quiet because it is out of sync, so request its status too.
            Err(_) => {
                session.ping()?;
                session.say(SessionMessage::StatusRequest);
            }
        }
    }
}

/// The state that was last printed. It persists across sessions.
#[derive(Default)]
struct Shown {
    cluster: Option<ClusterId>,
    view: View,
    /// Whether any view was printed. That view may be empty.
    has_begun: bool,
    /// Whether the session was lost and no new one has sent a view yet.
    is_interrupted: bool,
    /// Whether the seed last reported that it is out of sync with the cluster.
    is_old: bool,
    /// Whether the seed's view was older than the one shown. A linearizable read distinguishes lag from a restore.
    is_checking: bool,
}

fn changed(shown: &mut Shown, message: SessionMessage, session: &Observer) -> Vec<String> {
    let view = &mut shown.view;
    match message {
        // Epochs of different clusters cannot be compared, so a new cluster ID resets the view.
        SessionMessage::Cluster(Some(cluster)) => match shown.cluster.replace(cluster) {
            Some(former) if former != cluster => {
                *view = View::default();
                vec![format!("cluster ID changed from {former} to {cluster}; earlier epochs no longer apply")]
            }
            Some(_) | None => Vec::new(),
        },
        SessionMessage::Whole { roster, ended } if view.epoch != Epoch(0) => {
            // After a reconnection, the view may be newer or older than the one shown.
            let next = roster.view();
            let is_consistent = view.is_consistent_with(&next, &ended);
            shown.is_checking = is_consistent && next.epoch < view.epoch;
            if !is_consistent {
                let lines = vec![reset_line(view.epoch), summary(&next)];
                *view = next;
                return lines;
            }
            if shown.is_checking {
                let nobody = MemberId { address: session.me(), incarnation: Incarnation::NONE };
                session.say(SessionMessage::Confirm(nobody));
                return vec![format!(
                    "epoch {}: this seed's view is older than the last one shown; waiting for a newer one",
                    next.epoch
                )];
            }
            let missed = view.difference(&next, &ended);
            *view = next;
            missed.iter().map(|change| tell(change, view, session)).collect()
        }
        SessionMessage::Whole { roster, .. } => {
            shown.has_begun = true;
            shown.is_checking = false;
            *view = roster.view();
            vec![summary(view)]
        }
        SessionMessage::Confirmed { epoch, .. } if shown.is_checking => {
            session.say(SessionMessage::Observe { linearizable: false });
            if epoch < view.epoch { vec![reset_line(std::mem::take(view).epoch)] } else { Vec::new() }
        }
        // These changes may belong to another history. The next whole view includes them.
        SessionMessage::Changes { .. } if shown.is_checking => Vec::new(),
        SessionMessage::Changes { previous, .. } if previous > view.epoch => {
            session.say(SessionMessage::ChangesSince(view.epoch));
            Vec::new()
        }
        SessionMessage::Changes { epoch, changes, .. } => {
            let mut lines = Vec::new();
            // Apply one epoch at a time, so that each line shows the member count at that epoch.
            for step in changes.chunk_by(|a, b| a.epoch == b.epoch) {
                let news = view.apply(step[0].epoch, step.to_vec());
                lines.extend(news.iter().map(|change| tell(change, view, session)));
            }
            view.epoch = view.epoch.max(epoch);
            lines
        }
        SessionMessage::Evidence(Some(evidence)) => crate::evidence::timeline(&evidence, &[]),
        SessionMessage::Status(status) => {
            let doubt = age_of(&status);
            if std::mem::replace(&mut shown.is_old, doubt.is_some()) != doubt.is_some() {
                diagnostics::say(
                    &doubt.unwrap_or_else(|| format!("{} is in sync with the cluster again", status.seed)),
                );
            }
            Vec::new()
        }
        _ => Vec::new(),
    }
}

fn summary(view: &View) -> String {
    format!("epoch {}: {} members", view.epoch, view.len())
}

fn reset_line(shown: Epoch) -> String {
    format!("epochs were reset: the seeds were restored from a copy older than epoch {shown}")
}

/// Describes one change. For a death, also requests its evidence from the seed.
fn tell(change: &Change, view: &View, session: &Observer) -> String {
    if let Event::Died(dead, _) = change.event {
        session.say(SessionMessage::EvidenceRequest(dead));
    }
    describe(change, view.len())
}

fn describe(change: &Change, members: usize) -> String {
    let what = match &change.event {
        Event::Joined(member) => format!("{} joined", member.id.address),
        Event::Replaced { new, .. } => format!("{} rejoined with a new run ID", new.id.address),
        Event::Left(id) => format!("{} left", id.address),
        Event::Died(id, _) => format!("{} died", id.address),
        Event::Updated(member) => format!("{} changed its tags", member.id.address),
    };
    format!("epoch {}: {what}; {members} members", change.epoch)
}
