//! Shard ownership: the hash against the manual, its properties on views, and the stream on real sockets.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use coterie::testing::TestCluster;
use coterie::{
    Address, Epoch, Error, Incarnation, LocalMember, Member, MemberId, RunId, ShardEvent, ShardEvents,
    Shards, View, Wire,
};
use coterie_test_support::with_deadline;

use crate::member::{id, wait_for_change};

fn member(address: &str, incarnation: u64, tags: &[(&str, &str)]) -> Arc<Member> {
    let id = MemberId { address: address.parse().unwrap(), incarnation: Incarnation(incarnation) };
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Arc::new(Member { id, life: RunId(incarnation), wire: Wire::Native, tags, updated: Epoch(incarnation) })
}

/// Returns members named `node-1`, `node-2` and so on.
fn named(count: u64) -> Vec<Arc<Member>> {
    (1..=count).map(|n| member(&format!("10.0.0.1:{n}"), n, &[("name", &format!("node-{n}"))])).collect()
}

fn view(members: &[Arc<Member>]) -> View {
    View::new(Epoch(1_000), members.iter().cloned())
}

/// Returns the owner of each shard.
fn owners(shards: &Shards, members: &[Arc<Member>]) -> Vec<MemberId> {
    let assignment = shards.assign(&view(members));
    (0..shards.count()).map(|shard| assignment.shard_owner(shard).unwrap().id).collect()
}

/// Returns the cells of the manual's table whose header starts with `header`.
fn manual_table(header: &str) -> Vec<Vec<String>> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/shard-hash.md");
    let page = std::fs::read_to_string(page).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with(header)).skip(2);
    let cells = |row: &str| row.split('|').skip(1).map(|cell| cell.trim().replace('`', "")).collect();
    let rows: Vec<Vec<String>> = rows.take_while(|line| line.starts_with('|')).map(cells).collect();
    assert!(rows.len() >= 4, "the manual has no table {header:?}");
    rows
}

#[test]
fn shard_hash_matches_the_vectors_in_the_manual() {
    let rows = manual_table("| Address | Incarnation |");
    let from_row = |row: &Vec<String>| {
        let name = Some(("name", row[2].as_str())).filter(|(_, name)| !name.is_empty());
        member(&row[0], row[1].parse().unwrap(), name.as_slice())
    };
    let members: Vec<Arc<Member>> = rows.iter().map(from_row).collect();
    let view = view(&members);
    let assignment = Shards::new(24).unwrap().assign(&view);
    for (row, member) in rows.iter().zip(&members) {
        let expected: Vec<u32> = row[4].split_whitespace().map(|shard| shard.parse().unwrap()).collect();
        assert_eq!(assignment.shards_of(member.id), expected, "{member}");
    }
    for row in manual_table("| Key | Number of shards |") {
        let shards = Shards::new(row[1].parse().unwrap()).unwrap();
        assert_eq!(shards.shard_of(&row[0]).to_string(), row[2], "{row:?}");
        let owner: Address = row[3].parse().unwrap();
        assert_eq!(shards.owner(&view, &row[0]).unwrap().id.address, owner, "{row:?}");
        assert_eq!(shards.assign(&view).owner(&row[0]).unwrap().id.address, owner, "{row:?}");
    }
}

#[test]
fn number_of_shards_is_limited() {
    assert_eq!([1, 65_536].map(|count| Shards::new(count).unwrap().count()), [1, 65_536]);
    for count in [0, 65_537] {
        let message = format!("the number of shards must be between 1 and 65536, but is {count}");
        assert_eq!(Shards::new(count).map_err(Error::from), Err(Error::Usage(message)));
    }
}

/// Each bound is about four standard deviations of a uniform random choice.
#[test]
fn shards_and_keys_are_balanced() {
    let unnamed: Vec<_> = (1..=16).map(|n| member(&format!("10.0.0.{n}:6001"), n, &[])).collect();
    for members in [named(16), unnamed] {
        let assignment = Shards::new(4_096).unwrap().assign(&view(&members));
        let counts: Vec<usize> = members.iter().map(|member| assignment.shards_of(member.id).len()).collect();
        assert!(counts.iter().all(|count| count.abs_diff(256) < 64), "{counts:?}");
    }
    let shards = Shards::new(16).unwrap();
    let mut counts = [0_usize; 16];
    (0..4_096).for_each(|key| counts[shards.shard_of(format!("user-{key}")) as usize] += 1);
    assert!(counts.iter().all(|count| count.abs_diff(256) < 64), "{counts:?}");
}

#[test]
fn death_moves_only_the_dead_members_shards() {
    let shards = Shards::new(2_048).unwrap();
    let members = named(9);
    let mut heirs = BTreeMap::new();
    for (before, after) in owners(&shards, &members).into_iter().zip(owners(&shards, &members[1..])) {
        assert_eq!(before != after, before == members[0].id);
        *heirs.entry(after).or_insert(0) += usize::from(before != after);
    }
    assert!(heirs.values().all(|count| (8..50).contains(count)), "each survivor takes a share: {heirs:?}");
}

#[test]
fn restart_under_the_same_name_or_address_moves_nothing_else() {
    let shards = Shards::new(256).unwrap();
    let restarts = [
        (member("10.0.0.8:1", 20, &[("name", "x")]), member("10.0.0.9:2", 21, &[("name", "x")])),
        (member("10.0.0.8:1", 20, &[]), member("10.0.0.8:1", 21, &[("name", "")])),
    ];
    for (old, new) in restarts {
        let with = |member: &Arc<Member>| owners(&shards, &[named(4), vec![Arc::clone(member)]].concat());
        assert!(with(&old).contains(&old.id));
        let expected: Vec<_> =
            with(&old).into_iter().map(|id| if id == old.id { new.id } else { id }).collect();
        assert_eq!(with(&new), expected);
    }
}

#[test]
fn only_the_oldest_matching_member_of_a_name_owns_shards() {
    let shards = Shards::new(8).unwrap().tag("role", "cache").tag("zone", "b");
    let members = [
        member("10.0.0.1:1", 1, &[("name", "x"), ("role", "cache")]),
        member("10.0.0.2:1", 3, &[("name", "x"), ("role", "cache"), ("zone", "b")]),
        member("10.0.0.3:1", 2, &[("name", "x"), ("role", "cache"), ("zone", "b")]),
    ];
    assert_eq!(owners(&shards, &members), [members[2].id; 8]);
    assert_eq!(shards.owner(&view(&members), "key").unwrap().id, members[2].id);
    assert_eq!(owners(&shards, &members[..2]), [members[1].id; 8]);
    assert_eq!(shards.owner(&view(&members[..1]), "key"), None);
    assert_eq!(shards.assign(&view(&members[..1])).owner("key"), None);
    assert_eq!(shards.assign(&view(&members)).shard_owner(8), None);
}

#[test]
fn name_that_looks_like_an_address_does_not_hide_that_member() {
    for name in ["10.0.0.1:1", "address:10.0.0.1:1"] {
        let members = [member("10.0.0.1:1", 2, &[]), member("10.0.0.2:1", 1, &[("name", name)])];
        let owners = owners(&Shards::new(64).unwrap(), &members);
        assert!(members.iter().all(|member| owners.contains(&member.id)), "{name}");
    }
}

#[test]
fn updated_assignment_equals_a_full_one() {
    let shards = Shards::new(32).unwrap();
    let mut pool = named(4);
    pool.push(member("10.0.0.2:1", 9, &[("name", "node-1")]));
    // This member replaces the second one in a view that has both, and has the same ID under another name.
    pool.push(member("10.0.0.1:2", 2, &[("name", "renamed")]));
    let mut assignment = shards.assign(&View::default());
    for subset in (0..=64_u64).map(|step| step * 37 % 64) {
        let members = (0..).zip(&pool).filter(|(bit, _)| (subset >> bit) & 1 == 1);
        let view = View::new(Epoch(subset), members.map(|(_, member)| Arc::clone(member)));
        assignment.update(&view);
        let full = shards.assign(&view);
        assert_eq!(assignment.epoch(), view.epoch);
        assert!((0..32).all(|shard| assignment.shard_owner(shard) == full.shard_owner(shard)), "{view}");
        assert_eq!(assignment.owner("key"), shards.owner(&view, "key"), "{view}");
    }
}

/// Reads one event for each of `shards`, which must all be gains or all be losses, and returns their tokens.
async fn read(events: &mut ShardEvents, is_gain: bool, shards: &[u32]) -> Vec<u64> {
    let mut tokens = Vec::new();
    for expected in shards {
        let event = with_deadline("a shard event", events.next()).await.unwrap();
        let (ShardEvent::Gained { shard, token } | ShardEvent::Lost { shard, token }) = event;
        assert_eq!((matches!(event, ShardEvent::Gained { .. }), shard), (is_gain, *expected));
        tokens.push(token);
    }
    tokens
}

async fn join_cache(cluster: &TestCluster, name: &str) -> LocalMember {
    with_deadline("a join", cluster.join().tag("role", "cache").tag("name", name).into_future())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_tokens_rise_with_each_owner() {
    let cluster = TestCluster::start(1).await.unwrap();
    let shards = Shards::new(16).unwrap().tag("role", "cache");
    let all: Vec<u32> = (0..16).collect();
    let one = join_cache(&cluster, "a").await;
    let (mut events, mut changes) = (one.shards(&shards), one.changes());
    let first = read(&mut events, true, &all).await[0];

    // The first member does not read its stream, so both members believe that they own the moved shards.
    let other = join_cache(&cluster, "b").await;
    let moved = shards.assign(&other.view()).shards_of(id(&other));
    let mut others = other.shards(&shards);
    let second = read(&mut others, true, &moved).await[0];
    drop(other);
    assert_eq!(read(&mut others, false, &moved).await[0], second);
    assert_eq!(with_deadline("the end of the stream", others.next()).await, None);

    wait_for_change(&mut changes, "the death", |change| change.view.len() == 1).await;
    assert_eq!(read(&mut events, false, &moved).await[0], first);
    let third = read(&mut events, true, &moved).await[0];
    assert!(first < second && second < third, "{first}, {second}, {third}");

    with_deadline("the new tags", one.set_tags([("name", "a")])).await.unwrap();
    read(&mut events, false, &all).await;
    with_deadline("the leave", one.leave()).await;
    assert_eq!(with_deadline("the end of the stream", events.next()).await, None);
}
