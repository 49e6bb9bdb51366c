//! Candidates that are marked as unreachable, and the processes that replace them.

use super::*;

impl Log {
    pub(super) fn mark(&mut self, member: &Member, is_reachable: bool) {
        self.marks.set(self.index + 1, member.id, is_reachable);
        self.entry(|store, _| store.handle_reachability(member.id));
    }

    /// Starts a new process with `name` as a candidate, and completes the requested releases.
    fn start(&mut self, port: u16, name: &str, shards: u32) -> Member {
        let id = MemberId { incarnation: Incarnation(self.index + 1), ..member(port).id };
        let new = Member { id, tags: [("name".to_owned(), name.to_owned())].into(), ..member(port) };
        self.send(&new, &Record::ShardGroups(vec![candidacy(1, "jobs", shards)]));
        self.release_reachable();
        new
    }

    fn release_reachable(&mut self) {
        for (shard, Owner { candidate, token, .. }) in self.requested() {
            if !self.marks.is_unreachable(candidate.member) {
                let all = candidacy(1, "jobs", self.subscriber.1.count());
                let record = Record::ShardGroups(vec![Candidacy { released: vec![(shard, token)], ..all }]);
                self.send(&Member { id: candidate.member, ..member(1) }, &record);
            }
        }
    }

    fn remove(&mut self, member: &Member) {
        self.marks.remove_member(member.id);
        self.entry(|store, index| store.remove_member(index, member.id, false));
    }
}

#[test]
fn marked_candidate_keeps_its_shards_and_gets_no_more() {
    let mut log = Log::balanced(12, 4);
    let before = log.subscriber.1.clone();
    log.mark(&member(1), false);
    assert_eq!(log.subscriber.1, before);
    log.kill(2);
    assert_eq!(log.shards_of(1).len(), 3);
    (5..=9).for_each(|port| log.update(port, [candidacy(1, "jobs", 12)]));
    log.release_requested();
    assert_eq!(log.shards_of(1).len(), 3);
    assert!(log.counts()[1..].iter().all(|count| (1..=2).contains(count)), "{:?}", log.counts());
    log.mark(&member(1), true);
    log.release_requested();
    log.assert_balanced();
}

#[test]
fn marked_candidate_gets_shards_if_no_other_can() {
    let mut log = Log::balanced(4, 2);
    log.mark(&member(1), false);
    log.kill(2);
    assert_eq!(log.ports(), [1; 4]);
}

#[test]
fn crash_loop_on_changing_ports_holds_one_share() {
    let mut log = Log::balanced(60, 3);
    let mut dead = std::collections::VecDeque::new();
    for port in 10..30 {
        let process = log.start(port, "looping", 60);
        // The lease of a process ends while its fifth successor runs.
        dead.pop_front_if(|_| port >= 15).into_iter().for_each(|old| log.remove(&old));
        log.mark(&process, false);
        dead.push_back(process);
        assert_eq!(log.counts()[..3], [15; 3], "after the start on port {port}");
    }
}

#[test]
fn successor_gets_the_shards_when_the_lease_has_ended() {
    let mut log = Log::balanced(12, 2);
    let old = log.start(10, "worker", 12);
    let shards = log.shards_of(10);
    log.mark(&old, false);
    log.start(11, "worker", 12);
    assert_eq!(log.counts(), [4, 4, 4, 0]);
    log.remove(&old);
    assert_eq!((log.shards_of(11), log.requested()), (shards, vec![]));
}

#[test]
fn live_namesakes_keep_full_shares() {
    let mut log = Log::default();
    let replicas = [1, 2, 3].map(|port| log.start(port, "replica", 24));
    assert_eq!(log.counts(), [8; 3]);
    log.mark(&replicas[0], false);
    log.start(4, "replica", 24);
    assert_eq!(log.counts(), [8, 8, 8, 0]);
    // The marked process counts against one newcomer only.
    log.start(5, "replica", 24);
    let counts = log.counts();
    assert!(counts[0] == 8 && counts[3] == 0 && [1, 2, 4].iter().all(|it| counts[*it] >= 5), "{counts:?}");
}

impl Log {
    /// Starts a process of the worker `name` with two groups. Returns it, and whether it has got the shard of `jobs`.
    fn start_with_two_groups(&mut self, name: &str) -> (Member, bool) {
        let port = 100 + self.index as u16;
        let id = MemberId { incarnation: Incarnation(self.index + 1), ..member(port).id };
        let new = Member { id, tags: [("name".to_owned(), name.to_owned())].into(), ..member(port) };
        self.send(&new, &Record::ShardGroups(vec![candidacy(1, "jobs", 1), candidacy(2, "other", 1)]));
        self.release_reachable();
        (new, self.ports() == [port])
    }
}

/// Returns a name that outranks member 1 in `jobs`.
fn standby() -> String {
    (0..)
        .map(|it| format!("standby{it}"))
        .find(|name| Log::balanced(1, 1).start_with_two_groups(name).1)
        .unwrap()
}

#[test]
fn failed_name_claims_no_shard_for_ten_minutes() {
    for (version, seconds, claims) in [(6, 0, true), (7, 599, false), (7, 600, true)] {
        let mut log = Log::balanced_at(Version(version), 1, 1);
        let (first, _) = log.start_with_two_groups(&standby());
        log.remove(&first);
        assert_eq!(log.store.failed_names().is_empty(), version == 6);
        log.now = log.now.after(Duration::from_secs(seconds));
        assert_eq!(log.start_with_two_groups(&standby()).1, claims, "{version}, {seconds}");
    }
}

#[test]
fn shard_of_a_crashed_standby_returns_to_the_steady_worker() {
    let mut log = Log::balanced(1, 1);
    let (first, _) = log.start_with_two_groups(&standby());
    log.mark(&first, false);
    log.start_with_two_groups(&standby());
    log.remove(&first);
    assert_eq!(log.ports(), [1]);
}

#[test]
fn groups_spread_again_after_all_workers_have_failed_or_one_has_left() {
    let mut log = Log::balanced(1, 1);
    let (first, _) = log.start_with_two_groups(&standby());
    log.remove(&first);
    log.kill(1);
    log.update(1, [candidacy(1, "jobs", 1)]);
    for _ in 0..2 {
        let (next, has_claimed) = log.start_with_two_groups(&standby());
        assert!(has_claimed);
        log.entry(|store, index| store.remove_member(index, next.id, true));
    }
}

#[test]
fn group_remembers_the_last_64_failed_names() {
    for (others, claims) in [(63, false), (64, true)] {
        let mut log = Log::balanced(1, 1);
        for name in [standby()].into_iter().chain((0..others).map(|it| it.to_string())) {
            let (member, _) = log.start_with_two_groups(&name);
            log.remove(&member);
        }
        assert_eq!(log.start_with_two_groups(&standby()).1, claims);
    }
}

#[test]
fn second_failure_counts_even_if_the_owner_has_failed_more_often() {
    let mut log = Log::balanced(1, 1);
    for _ in 0..5 {
        log.kill(1);
        log.update(1, [candidacy(1, "jobs", 1)]);
    }
    for claims in [true, true, false] {
        let (member, has_claimed) = log.start_with_two_groups(&standby());
        assert_eq!(has_claimed, claims);
        log.remove(&member);
    }
}
