//! The cache example stops serving a stale value, also if the invalidation is lost.

use coterie::LocalMember;
use coterie_test_support::{wait_until, with_deadline};
use rustix::process::Signal;

use super::{Example, ExampleCluster};

/// Repeats `get fruit` until the example prints `answer`. The deadline is shorter than the example's expiry time.
fn wait_for_answer(cache: &mut Example, answer: &str) {
    wait_until(answer, || {
        cache.write_stdin("get fruit");
        cache.wait_for_output("") == answer
    });
}

/// Returns a member and an example that has cached `pear`, although the file now contains `plum`.
async fn stale_cache(cluster: &ExampleCluster) -> (LocalMember, Example) {
    let writer = with_deadline("the join", cluster.cluster.join().into_future()).await.unwrap();
    let mut messages = writer.messages();
    let mut cache = cluster.run("cache", &[cluster.path().to_str().unwrap()]);
    cache.write_stdin("set fruit pear");
    cache.wait_for_output("pear (written)");
    with_deadline("a link", messages.next()).await.unwrap();
    wait_for_answer(&mut cache, "pear (cached)");
    std::fs::write(cluster.path().join("fruit"), "plum").unwrap();
    (writer, cache)
}

#[tokio::test]
async fn writer_that_dies_before_its_broadcast_clears_the_cache() {
    let cluster = ExampleCluster::new().await;
    let (writer, mut cache) = stale_cache(&cluster).await;
    drop(writer);
    wait_for_answer(&mut cache, "plum (cached)");
}

#[tokio::test]
async fn rejoin_clears_the_cache() {
    let cluster = ExampleCluster::new().await;
    let (writer, mut cache) = stale_cache(&cluster).await;
    wait_until("both members", || writer.view().len() == 2);
    cache.signal(Signal::STOP);
    wait_until("the removal", || writer.view().len() == 1);
    cache.signal(Signal::CONT);
    wait_for_answer(&mut cache, "plum (cached)");
}

/// The first burst fills the link, and the second evicts the invalidation from the writer's history. Without a seed the
/// view cannot change, so only the loss notice can clear the cache.
#[tokio::test]
async fn unrepairable_loss_clears_the_cache() {
    let mut cluster = ExampleCluster::new().await;
    let (writer, mut cache) = stale_cache(&cluster).await;
    cluster.cluster.seeds.remove(0).stop().await;
    cache.signal(Signal::STOP);
    let burst = || std::iter::repeat_n(vec![b'x'; 32 << 10], 640);
    for content in burst().chain([b"fruit".to_vec()]).chain(burst()) {
        with_deadline("the broadcast", writer.broadcast(content)).await.unwrap();
    }
    cache.signal(Signal::CONT);
    wait_for_answer(&mut cache, "plum (cached)");
}
