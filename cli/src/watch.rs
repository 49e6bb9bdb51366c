//! The view of a running cluster as it changes, for people.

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

/// How long until a seed that has gone is asked again.
const REOPEN_EVERY: Duration = Duration::from_secs(1);

/// Shows the changes of the view as they come, until `limit` or until it is told to stop.
pub async fn watch(seed: AnySeed, limit: Option<Duration>) -> Result<(), Failure> {
    // As the only process of a container it would not hear Ctrl-C without listening for it.
    tokio::select! {
        watched = keep_watching(&seed, limit) => watched,
        () = stop_signal() => Ok(()),
    }
}

/// Where a seed goes, another is asked; where there is none, until one is back.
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
        // Whoever names no seed that answers at all is told so, and not left to wait.
        if !shown.has_begun {
            return Err(said.or(unreached).unwrap_or_else(no_seed));
        }
        sleep(REOPEN_EVERY).await;
    }
}

/// Shows what a session tells, until `end`; an error says why it ended before. The first view may come later: the seeds
/// that were asked in vain may have taken all of the time.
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
                // A seed that has just started names its cluster, and then refuses, for it knows no leader yet. So
                // only the members count as an answer.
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
            // Where nothing is told, it may be that nothing is decided any more.
            Err(_) => {
                session.ping()?;
                session.say(SessionMessage::StatusRequest);
            }
        }
    }
}

/// What was shown last.
#[derive(Default)]
struct Shown {
    cluster: Option<ClusterId>,
    view: View,
    /// Whether a view was shown at all. It may be one without members.
    has_begun: bool,
    /// Whether a session was lost since.
    is_interrupted: bool,
    /// Whether the seed did not know what is decided.
    is_old: bool,
    /// Whether the seed's view was older than the one shown. A linearizable read tells a lag from a restore.
    is_checking: bool,
}

fn changed(shown: &mut Shown, message: SessionMessage, session: &Observer) -> Vec<String> {
    let view = &mut shown.view;
    match message {
        // The seed has begun anew: no epoch of the former log is held against one of this.
        SessionMessage::Cluster(Some(cluster)) => match shown.cluster.replace(cluster) {
            Some(former) if former != cluster => {
                *view = View::default();
                vec![format!("cluster ID changed from {former} to {cluster}; earlier epochs no longer apply")]
            }
            Some(_) | None => Vec::new(),
        },
        SessionMessage::Whole { roster, ended } if view.epoch != Epoch(0) => {
            // Asked again after a break: what was missed, or an older tale than the one before.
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
            // Epoch by epoch, so that each line tells how many members there were then.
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

/// One change in words; of a death it is asked how it was found.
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
