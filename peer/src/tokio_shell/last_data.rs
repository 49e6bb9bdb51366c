//! Serves a saved view and catalog as a peer's last data, if that peer starts while no quorum answers.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::{Catalog, Instant, Timestamp};
use coterie_integrations::{KnownMembers, NodeFuture};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::core::SavedView;

/// How long a starting peer waits for the seeds before it serves the saved data. A join normally takes milliseconds.
const JOIN_WAIT: Duration = Duration::from_secs(5);

/// The age at which the saved data is no longer served. It lists the instances that have died since it was saved.
const AGE_MAX: Duration = Duration::from_secs(3_600);

/// The times of a saved view.
#[derive(Clone, Copy, Debug)]
pub(super) struct SaveTimes {
    pub(super) saved_at: Timestamp,
    /// When the saving peer last reached a quorum. That may be long before the save.
    pub(super) current_at: Timestamp,
}

pub(super) type CatalogSender = watch::Sender<Option<Arc<Catalog>>>;
type CatalogReceiver = watch::Receiver<Option<Arc<Catalog>>>;

/// Puts `saved` into `known` and `served` if the peer gets no catalog in `own` and `reaches_quorum` is false. It stays
/// there until the peer has a catalog, and `served` then follows `own`.
///
/// While a quorum answers, a client can get current data from another node, and the saved view may be of another cluster.
pub(super) async fn serve(
    (saved, SaveTimes { saved_at, current_at }): (SavedView, SaveTimes),
    reaches_quorum: impl Fn() -> NodeFuture<bool>,
    mut own: CatalogReceiver,
    served: CatalogSender,
    known: Arc<watch::Sender<KnownMembers>>,
) {
    let (clock, age_at_start) = (Clock::start(), wall().since(saved_at));
    let mut joins_within = async |time| timeout(time, own.wait_for(Option::is_some)).await.is_ok();
    let mut saved = Some(saved);
    while saved.is_some() {
        if joins_within(JOIN_WAIT).await {
            saved = None;
        } else if !reaches_quorum().await {
            break;
        }
    }
    let age = age_at_start + clock.now().since(Instant::START);
    match (saved, AGE_MAX.checked_sub(age)) {
        (None, _) => {}
        (Some(_), None) => {
            tracing::warn!(
                "this peer does not serve its saved members and services, because they are over an hour old"
            );
        }
        (Some(SavedView { cluster, view, catalog, .. }), Some(rest)) => {
            let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
            tracing::warn!(
                "no seed with a quorum answers, so this peer serves the members and services that it saved {age} ago"
            );
            served.send_replace(Some(Arc::clone(&catalog)));
            known
                .send_modify(|known| known.load_saved(view.with_cluster(Some(cluster)), catalog, current_at));
            if !joins_within(rest).await {
                tracing::warn!(
                    "this peer no longer serves its saved members and services, because they are an hour old"
                );
                served.send_replace(None);
                known.send_modify(|known| *known = known.without_saved());
            }
        }
    }
    loop {
        served.send_replace(own.borrow_and_update().clone());
        if own.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::message::ClusterId;
    use coterie_common::{Epoch, View};
    use tokio::time::sleep;

    use super::*;

    /// Returns the epochs of the served view and catalog at each of `seconds`. The peer joins at `joins_at`.
    async fn epochs(age: u64, has_quorum: bool, joins_at: u64, seconds: [u64; 4]) -> [(u64, Option<u64>); 4] {
        let catalog = |epoch| {
            let mut catalog = Catalog::default();
            catalog.epoch = Epoch(epoch);
            Arc::new(catalog)
        };
        let view = View::new(Epoch(7), []);
        let saved = SavedView { cluster: ClusterId([1; 16]), view, catalog: catalog(7), degrees: [].into() };
        let (own, (served, read)) = (watch::Sender::new(None), watch::channel(None));
        let known = Arc::new(watch::Sender::new(KnownMembers::default()));
        let saved_at = Timestamp::from_micros(wall().as_micros() - age * 1_000_000);
        let reaches_quorum = move || -> NodeFuture<bool> { Box::pin(async move { has_quorum }) };
        let times = SaveTimes { saved_at, current_at: Timestamp::from_micros(0) };
        tokio::spawn(serve((saved, times), reaches_quorum, own.subscribe(), served, Arc::clone(&known)));
        let joined = Arc::clone(&known);
        tokio::spawn(async move {
            sleep(Duration::from_secs(joins_at)).await;
            own.send_replace(Some(catalog(9)));
            joined.send_modify(|known| known.reset(View::new(Epoch(9), []), catalog(9)));
            own.closed().await;
        });
        let (mut found, mut now) = ([(0, None); 4], 0);
        for (second, found) in seconds.into_iter().zip(&mut found) {
            sleep(Duration::from_secs(second - std::mem::replace(&mut now, second))).await;
            *found = (known.borrow().view().epoch.0, read.borrow().as_ref().map(|it| it.epoch.0));
        }
        found
    }

    #[tokio::test(start_paused = true)]
    async fn saved_data_is_served_from_the_fifth_second_until_it_is_an_hour_old() {
        let (none, saved, own) = ((0, None), (7, Some(7)), (9, Some(9)));
        assert_eq!(epochs(600, false, 5_000, [4, 2_990, 3_001, 5_001]).await, [none, saved, none, own]);
        assert_eq!(epochs(600, false, 100, [4, 6, 101, 5_001]).await, [none, saved, own, own]);
        assert_eq!(epochs(600, false, 2, [1, 3, 6, 5_001]).await, [none, own, own, own]);
        assert_eq!(epochs(3_600, false, 100, [4, 6, 99, 101]).await, [none, none, none, own]);
        assert_eq!(epochs(600, true, 100, [4, 6, 99, 101]).await, [none, none, none, own]);
    }
}
