//! Reports a proved exit to the seeds, for a witness that is not a member.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::observer::Observer;
use crate::Backoff;
use crate::identity::seed_list::SeedEntry;
use crate::net::{Authenticator, Failure};
use crate::wire::message::{ExitMessage, ExitReport, SessionMessage};

/// The time for the report after the proof. A service manager restarts a wrapper only when its supervisor has ended.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

/// The first and the longest pause before a seed is dialled again.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Sends the result of `proof` to every seed, if it has one. The sessions open while `proof` runs.
pub async fn report_exit(seeds: &[SeedEntry], proof: impl Future<Output = Option<ExitReport>>) {
    let Ok(auth) = Authenticator::for_seeds(seeds) else { return };
    let (proved, mut sends) = (watch::Sender::new(None), JoinSet::new());
    for seed in seeds {
        let (auth, seed, mut proved) = (auth.clone(), seed.to_string(), proved.subscribe());
        sends.spawn(async move {
            let mut backoff = Backoff::new(RETRY_PAUSE.0, RETRY_PAUSE.1);
            while send(&auth, &seed, &mut proved).await.is_err() {
                sleep(backoff.next_delay()).await;
            }
        });
    }
    if let Some(report) = proof.await {
        proved.send_replace(Some(report));
        let _ = timeout(REPORT_TIME_MAX, sends.join_all()).await;
    }
}

/// Succeeds when `seed` has the report.
async fn send(
    auth: &Authenticator,
    seed: &str,
    proved: &mut watch::Receiver<Option<ExitReport>>,
) -> Result<(), Failure> {
    let mut session = Observer::open(auth, seed).await?;
    session.round_trip().await?;
    let report = proved.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
    if let Some(report) = report {
        session.send(SessionMessage::Exit(ExitMessage::Report(Box::new(report))));
        session.round_trip().await?;
    }
    Ok(())
}
