//! `coterie watch`: prints the changes of a running cluster's view.

use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::net::Failure;
use coterie_common::net::diagnostics;
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer, PING_EVERY};
use coterie_common::net::process::stop_signal;
use coterie_common::state::rollback::went_back;
use coterie_common::wire::message::{ClusterId, SessionMessage};
use coterie_common::{Change, Epoch, Event, Incarnation, Instant, MemberId, View};
use tokio::time::{sleep, timeout_at};

use crate::seed_client::{AnySeed, Attempts, no_seed, print, staleness_warning};

/// The pause before the seeds are tried again.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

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
    let names = seed.addresses()?;
    let mut shown = WatchState::default();
    loop {
        let mut attempts = Attempts::new(seed, names.clone())?;
        loop {
            if end.is_some_and(|end| clock.now() >= end) && shown.has_view {
                return Ok(());
            }
            let Some(mut session) = attempts.next_session().await else { break };
            let Err(failure) = follow(&mut session, &mut shown, &clock, end).await else { return Ok(()) };
            if shown.has_view && !std::mem::replace(&mut shown.is_interrupted, true) {
                crate::wait_notice::suppress();
                diagnostics::print_line(&format!("coterie: {failure}; trying again"));
            }
            attempts.record(failure);
        }
        // If no seed has ever answered, the configuration is probably wrong. Fail instead of waiting.
        if !shown.has_view {
            return Err(attempts.into_error().unwrap_or_else(no_seed));
        }
        sleep(RECONNECT_INTERVAL).await;
    }
}

/// Prints the changes from one session until `end`. Returns an error if the session ends first.
///
/// The first view may arrive after `end`, because attempts on other seeds may have used up the time.
async fn follow(
    session: &mut Observer,
    shown: &mut WatchState,
    clock: &Clock,
    end: Option<Instant>,
) -> Result<(), Failure> {
    // The pong precedes the view, and ends the session if the cluster's version is too old.
    session.ping()?;
    session.send(SessionMessage::Cluster(None));
    session.send(SessionMessage::Observe { linearizable: false });
    session.send(SessionMessage::StatusRequest);
    shown.is_checking = false;
    let first_view_deadline = clock.now() + ANSWER_TIME_MAX;
    loop {
        let end = end.map(|end| if shown.has_view { end } else { end.max(first_view_deadline) });
        let end = end.filter(|_| shown.has_view || !session.is_transferring());
        let ping_at = clock.now() + PING_EVERY;
        let until = end.map_or(ping_at, |end| end.min(ping_at));
        match timeout_at(clock.timer(until), session.next()).await {
            Ok(message) => {
                let message = message?;
                // A seed that has just started sends its cluster ID and then rejects the session, because it knows no
                // leader yet. So only a member list counts as a reconnection.
                let is_view = matches!(message, SessionMessage::Whole { .. });
                if is_view && std::mem::take(&mut shown.is_interrupted) {
                    diagnostics::print_line(&format!("coterie: reconnected to {}", session.name()));
                }
                for line in handle_message(shown, message, session) {
                    if !print(&line)? {
                        return Ok(());
                    }
                }
            }
            // Each status would wait behind the transfer.
            Err(_) if session.is_transferring() && (!shown.has_view || until == ping_at) => session.ping()?,
            Err(_) if end.is_some_and(|end| clock.now() >= end) => {
                return if shown.has_view {
                    Ok(())
                } else {
                    Err(session.failure("did not send the member list in time"))
                };
            }
            // The seed may be quiet because it is out of sync, so request its status too.
            Err(_) => {
                session.ping()?;
                session.send(SessionMessage::StatusRequest);
            }
        }
    }
}

/// The state that was last printed. It persists across sessions.
#[derive(Default)]
struct WatchState {
    cluster: Option<ClusterId>,
    view: View,
    /// Whether any view was printed. That view may be empty.
    has_view: bool,
    /// Whether the session was lost and no new one has sent a view yet.
    is_interrupted: bool,
    /// Whether the seed last reported that it is out of sync with the cluster.
    is_stale: bool,
    /// Whether the seed's view was older than the one shown. A linearizable read then shows whether
    /// the seed lags or all seeds were restored from a backup.
    is_checking: bool,
}

/// Applies a message from the seed to `shown`, and returns the lines to print.
fn handle_message(shown: &mut WatchState, message: SessionMessage, session: &Observer) -> Vec<String> {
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
                let non_member = MemberId { address: session.me(), incarnation: Incarnation::NONE };
                session.send(SessionMessage::Confirm(non_member));
                return vec![format!(
                    "epoch {}: this seed's view is older than the last one shown; waiting for a newer one",
                    next.epoch
                )];
            }
            let missed = view.difference(&next, &ended);
            *view = next;
            missed.iter().map(|change| handle_change(change, view, session)).collect()
        }
        SessionMessage::Whole { roster, .. } => {
            shown.has_view = true;
            shown.is_checking = false;
            *view = roster.view();
            vec![summary(view)]
        }
        SessionMessage::Confirmed { epoch, .. } if shown.is_checking => {
            session.send(SessionMessage::Observe { linearizable: false });
            if went_back(view.epoch, epoch) {
                vec![reset_line(std::mem::take(view).epoch)]
            } else {
                Vec::new()
            }
        }
        // These changes may belong to another history. The next whole view includes them.
        SessionMessage::Changes { .. } if shown.is_checking => Vec::new(),
        SessionMessage::Changes { previous, .. } if previous > view.epoch => {
            session.send(SessionMessage::ChangesSince(view.epoch));
            Vec::new()
        }
        SessionMessage::Changes { epoch, changes, .. } => {
            let mut lines = Vec::new();
            // Apply one epoch at a time, so that each line shows the member count at that epoch.
            for step in changes.chunk_by(|a, b| a.epoch == b.epoch) {
                let applied = view.apply(step[0].epoch, step.to_vec());
                lines.extend(applied.iter().map(|change| handle_change(change, view, session)));
            }
            view.epoch = view.epoch.max(epoch);
            lines
        }
        SessionMessage::Evidence(Some(evidence)) => crate::evidence::timeline(&evidence, &[]),
        SessionMessage::Status(status) => {
            let warning = staleness_warning(&status);
            if std::mem::replace(&mut shown.is_stale, warning.is_some()) != warning.is_some() {
                diagnostics::print_line(
                    &warning.unwrap_or_else(|| format!("{} is in sync with the cluster again", status.seed)),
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
fn handle_change(change: &Change, view: &View, session: &Observer) -> String {
    if let Event::Died(dead, _) = change.event {
        session.send(SessionMessage::EvidenceRequest(dead));
    }
    let description = match &change.event {
        Event::Joined(member) => format!("{} joined", member.id.address),
        Event::Replaced { new, .. } => format!("{} rejoined with a new run ID", new.id.address),
        Event::Left(id) => format!("{} left", id.address),
        Event::Died(id, _) => format!("{} died", id.address),
        Event::Updated(member) => format!("{} changed its tags or services", member.id.address),
    };
    format!("epoch {}: {description}; {} members", change.epoch, view.len())
}
