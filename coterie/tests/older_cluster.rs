//! Calls that a cluster at version 3 rejects, while other calls keep changing the same record.

use std::time::Duration;

use coterie::{Error, LocalMember, LocalSeed, ServiceInstance};
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::event_log::{Events, Format};
use coterie_common::net::{EventLogOptions, tcp};
use coterie_common::{Address, Version};
use coterie_seed::tokio_shell::{Options, start};
use coterie_test_support::with_deadline;
use futures_util::FutureExt;
use tempfile::TempDir;

/// Starts a cluster at version 3 whose seed supports every version, so that the seed decides about each update.
async fn start_cluster() -> (LocalMember, LocalSeed, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let socket = tcp::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = Address::from(socket.local_addr().unwrap());
    let entry = SeedEntry { host: address.ip().to_string(), port: address.port(), key: None };
    let log =
        EventLogOptions { files: Vec::new(), format: Format::Text, events: Events::None, stdout: false };
    let options = Options::new(entry.clone(), address, vec![entry], directory.path().to_owned(), log);
    let (older, running) = start(socket, Options { max_version: Version::THIRD, ..options }).unwrap();
    let join = async || {
        with_deadline("joining", coterie::join("127.0.0.1:0").seeds([address.to_string()]).into_future())
            .await
            .unwrap()
    };
    // A join shows that the cluster has been bootstrapped.
    drop(join().await);
    older.stop().await;
    with_deadline("the seed to stop", running).await.unwrap().unwrap();
    let restart = async {
        loop {
            // The previous seed may not have released its port and its file yet.
            match coterie::seed(address.to_string())
                .seeds([address.to_string()])
                .data_dir(directory.path())
                .await
            {
                Ok(seed) => return seed,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let seed = with_deadline("the seed to start", restart).await;
    (join().await, seed, directory)
}

/// Asserts that the seed rejects `call` while `change` runs in a loop.
async fn assert_rejected<T>(call: impl Future<Output = Result<T, Error>>, mut change: impl FnMut(u16)) {
    let changes = async {
        for number in (1..=u16::MAX).cycle() {
            change(number);
            tokio::task::yield_now().await;
        }
        std::future::pending::<!>().await
    };
    tokio::select! {
        never = changes => match never {},
        result = with_deadline("the rejection", call) => {
            let error = result.err();
            let is_from_seed = |text: &str| text.contains("the cluster is at version 3");
            assert!(matches!(&error, Some(Error::NeedsUpgrade(text)) if is_from_seed(text)), "{error:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_gets_the_rejection_under_constant_changes() {
    let (member, _seed, _directory) = start_cluster().await;
    let advertise = |port| _ = member.advertise("api", port).now_or_never();
    let register = |port| _ = member.register(ServiceInstance::new("db", port)).now_or_never();
    for port in 80..83 {
        assert_rejected(member.advertise("web", port), advertise).await;
        assert_rejected(member.register(ServiceInstance::new("cache", port)), register).await;
    }

    // Instances wait for a drain, and share its rejection.
    assert_rejected(member.set_draining(true), advertise).await;
    assert_rejected(member.register(ServiceInstance::new("queue", 80)), advertise).await;
}
