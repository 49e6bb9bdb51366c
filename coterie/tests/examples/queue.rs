//! A rolling restart of the `queue` example. The test decides when each item finishes, so every move finds one in progress.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{Deadline, Example, ExampleCluster};

const SHARDS: usize = 6;
const WORKERS: usize = 3;

/// The number of items in each queue. A move uses one, and the test makes eight changes.
const ITEMS: usize = 12;

/// The workers' command. It logs the worker, the shard and the item, and waits for a line from the shard's gate.
const HANDLER: &str = r#"item=$(cat "$1")
echo "started $PPID $item" >>"$0/log"
read -r line <"$0/gate-${item% *}" && echo "finished $PPID $item" >>"$0/log""#;

/// The state of the queues according to the handlers' log.
#[derive(Debug, Default)]
struct Progress {
    /// The process ID of the worker that has an item in progress, by shard.
    busy: BTreeMap<usize, u32>,
    /// The number of finished items of each shard.
    finished: [usize; SHARDS],
}

struct Queues {
    /// Dropped before the cluster.
    workers: Vec<Example>,
    /// A named pipe for each shard. One line finishes one item.
    gates: Vec<File>,
    cluster: ExampleCluster,
}

impl Queues {
    async fn fill() -> Self {
        let cluster = ExampleCluster::new().await;
        File::create(cluster.path().join("log")).unwrap();
        let gate = |shard: usize| {
            let queue = cluster.path().join(shard.to_string());
            std::fs::create_dir(&queue).unwrap();
            for item in 0..ITEMS {
                std::fs::write(queue.join(format!("{item:02}")), format!("{shard} {item}")).unwrap();
            }
            let gate = cluster.path().join(format!("gate-{shard}"));
            assert!(Command::new("mkfifo").arg(&gate).status().unwrap().success());
            File::options().read(true).write(true).open(gate).unwrap()
        };
        Queues { workers: Vec::new(), gates: (0..SHARDS).map(gate).collect(), cluster }
    }

    fn start_worker(&mut self) {
        let directory = self.cluster.path().to_str().unwrap();
        self.workers.push(self.cluster.run("queue", &[directory, "sh", "-c", HANDLER, directory]));
    }

    /// Reads the log, and checks that each queue's items ran once each, in order and one at a time.
    fn progress(&self) -> Progress {
        let log = std::fs::read_to_string(self.cluster.path().join("log")).unwrap();
        let mut progress = Progress::default();
        for line in log.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [worker, shard, item] = [1, 2, 3].map(|word| words[word].parse::<usize>().unwrap());
            assert_eq!(item, progress.finished[shard], "an item was repeated or skipped:\n{log}");
            if words[0] == "started" {
                assert_eq!(progress.busy.insert(shard, worker as u32), None, "an item ran twice:\n{log}");
            } else {
                assert_eq!(progress.busy.remove(&shard), Some(worker as u32), "{log}");
                progress.finished[shard] += 1;
            }
        }
        progress
    }

    async fn wait<T>(&mut self, description: &str, mut found: impl FnMut(&mut Self) -> Option<T>) -> T {
        let deadline = Deadline::new();
        loop {
            if let Some(value) = found(self) {
                return value;
            }
            assert!(!deadline.left().is_zero(), "timed out waiting for {description}: {:?}", self.progress());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits for a worker to print that it must release a shard. Returns its process ID and the shard.
    async fn next_request(&mut self) -> (u32, usize) {
        let request = |worker: &Example| {
            let shard = |line: String| line.strip_prefix("releasing shard ")?.parse().ok();
            Some((worker.child.id(), worker.output.try_iter().find_map(shard)?))
        };
        self.wait("a request to release a shard", |queues| queues.workers.iter().find_map(request)).await
    }

    /// Completes `count` moves in turn. The later ones keep their items in progress while the seeds commit the earlier.
    async fn complete_moves(&mut self, count: usize) {
        for _ in 0..count {
            let (old, shard) = self.next_request().await;
            let before = self.progress();
            assert_eq!(before.busy.get(&shard), Some(&old), "shard {shard} has no item in progress");
            self.gates[shard].write_all(b"\n").unwrap();
            let has_moved = |now: &Progress| now.busy.get(&shard).is_some_and(|new| *new != old);
            let after = self.wait("the next owner", |queues| Some(queues.progress()).filter(has_moved)).await;
            assert_eq!(after.finished[shard], before.finished[shard] + 1);
        }
    }

    async fn add_worker(&mut self) {
        self.start_worker();
        let share = SHARDS / self.workers.len();
        self.complete_moves(share).await;
        let busy = self.progress().busy;
        for worker in &self.workers {
            assert_eq!(busy.values().filter(|id| **id == worker.child.id()).count(), share, "{busy:?}");
        }
    }

    async fn stop_oldest_worker(&mut self) {
        self.workers[0].signal(Signal::TERM);
        self.complete_moves(SHARDS / self.workers.len()).await;
        let status = self.wait("the exit", |queues| queues.workers[0].child.try_wait().unwrap()).await;
        assert!(status.success(), "{status}");
        self.workers.remove(0);
    }
}

#[tokio::test]
async fn rolling_restart_processes_each_item_once() {
    let mut queues = Queues::fill().await;
    queues.start_worker();
    queues.wait("the first items", |queues| (queues.progress().busy.len() == SHARDS).then_some(())).await;
    for _ in 1..WORKERS {
        queues.add_worker().await;
    }
    for _ in 0..WORKERS {
        queues.stop_oldest_worker().await;
        queues.add_worker().await;
    }
    for gate in &mut queues.gates {
        gate.write_all(&[b'\n'; ITEMS]).unwrap();
    }
    let directory = queues.cluster.path().to_owned();
    let is_empty = |shard: usize| directory.join(shard.to_string()).read_dir().unwrap().next().is_none();
    queues.wait("empty queues", |_| (0..SHARDS).all(is_empty).then_some(())).await;
    let Progress { busy, finished } = queues.progress();
    assert_eq!((busy.len(), finished), (0, [ITEMS; SHARDS]));
}
