//! A library member in a secure cluster, on real sockets.

use coterie::Error;
use coterie_common::Token;
use coterie_common::base::clock::wall;
use coterie_common::net::key_file::{generate_key, read_key};
use coterie_common::net::ports::free;
use coterie_test_support::{DEADLINE, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn member_joins_secure_cluster_with_token() {
    let directory = tempfile::tempdir().unwrap();
    let [key_file, list] = ["seed.key", "config.csv"].map(|name| directory.path().join(name));
    let address = free([127, 0, 0, 1].into(), 1).unwrap()[0];
    let key = generate_key(&key_file).unwrap();
    std::fs::write(&list, format!("{},{},{key}\n", address.ip(), address.port())).unwrap();
    let seed = coterie::seed(address.to_string()).seed_list(&list).data_dir(directory.path().join("data"));
    let _seed = seed.key_file(&key_file).await.unwrap();
    let join = || coterie::join("127.0.0.1:0").seed_list(&list).timeout(DEADLINE);
    let rejected = join().await.unwrap_err();
    assert!(
        matches!(&rejected, Error::NotAdmitted(reason) if reason.contains("requires a token")),
        "{rejected}"
    );
    std::assert_matches!(join().token("12").await.unwrap_err(), Error::Usage(_));
    let token = Token::signed(&read_key(&key_file).unwrap().secret, 1, wall().after(DEADLINE), 3).to_string();
    let one = join().token(&token).await.unwrap();
    let token_file = directory.path().join("join.token");
    std::assert_matches!(join().token_file(&token_file).await.unwrap_err(), Error::Usage(_));
    std::fs::write(&token_file, format!("\u{feff}{token}\r\n")).unwrap();
    let other = join().token_file(&token_file).await.unwrap();
    assert!(crate::member::confirm(&one, other.id().unwrap()).await);
    // The file is beside the seed list, so a member needs no option. Its log omits the text of a broadcast.
    let log = directory.path().join("member.log");
    let third = join().log_file(log.to_str().unwrap()).await.unwrap();
    third.broadcast("private notice").await.unwrap();
    third.leave().await;
    let read_log = || std::fs::read_to_string(&log).unwrap();
    wait_until("the end of the log", || read_log().contains(" SHUTTING_DOWN"));
    assert!(!read_log().contains("private notice"), "{}", read_log());
    let mut changes = one.changes();
    other.leave().await;
    while one.view().len() > 1 {
        tokio::time::timeout(DEADLINE, changes.next()).await.unwrap().unwrap();
    }
}
