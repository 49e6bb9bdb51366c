//! Notices that a CPU quota freezes this process.
//!
//! Linux stops all threads of a cgroup that has used its quota, until the next period begins. To other nodes that looks like
//! a slow link. The kernel counts the stops only in the cgroup that has the quota, so the watch also reads the ancestors.

use std::collections::VecDeque;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::Instant;
use crate::base::clock::Clock;

/// The time over which the frozen share is measured. It is also the pause between two searches for a quota.
const WINDOW: Duration = Duration::from_secs(5);

/// The pause between two samples while the process has a quota.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The frozen share of the window at which a node is impaired. Ordinary bursts stay below it.
const IMPAIRED_PERCENT: u128 = 50;

/// The step of the reported share. A peer sends each new text to the seeds, so a smaller change is not reported.
const STEP_PERCENT: u128 = 10;

/// Passes the detail of the health warning to `report` whenever it changes. Returns if the host has no CPU controller.
pub async fn watch_cpu_quota<F: Future<Output = ()>>(report: impl Fn(Option<String>) -> F) {
    if cfg!(any(coterie_simulated, not(target_os = "linux"))) {
        return;
    }
    // Reading a cgroup's file can wait for a lock of the kernel.
    let find = || Mount::find(&read_to_string("/proc/self/mountinfo").ok()?);
    let Ok(Some(mount)) = spawn_blocking(find).await else { return };
    let (mount, clock) = (Arc::new(mount), Clock::start());
    let (mut throttling, mut reported) = (Throttling::default(), None);
    loop {
        let mount = Arc::clone(&mount);
        // The process may be moved to another cgroup at any time.
        let sample = move || {
            let quotas = mount.read_quotas(&read_to_string("/proc/self/cgroup").unwrap_or_default());
            (clock.now(), quotas)
        };
        let Ok((now, quotas)) = spawn_blocking(sample).await else { return };
        let pause = if quotas.is_empty() { WINDOW } else { SAMPLE_INTERVAL };
        let detail = throttling.record(now, quotas);
        if detail != reported {
            reported.clone_from(&detail);
            report(detail).await;
        }
        sleep(pause).await;
    }
}

/// The mounted cgroup hierarchy that has the CPU controller.
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    is_v1: bool,
    /// The cgroup that is mounted. A container may see only a part of the hierarchy.
    root: PathBuf,
    directory: PathBuf,
}

impl Mount {
    /// Finds the hierarchy in the text of `/proc/self/mountinfo`. If both versions are mounted, version 1 has the controller.
    fn find(mountinfo: &str) -> Option<Self> {
        let unescape = |path: &str| PathBuf::from(path.replace("\\040", " ").replace("\\134", "\\"));
        let mounts = mountinfo.lines().filter_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let is_v1 = match file_system.split(' ').collect::<Vec<_>>()[..] {
                ["cgroup", _, options] if names_cpu(options) => true,
                ["cgroup2", ..] => false,
                _ => return None,
            };
            let mut paths = mount.split(' ').skip(3).map(unescape);
            Some(Mount { is_v1, root: paths.next()?, directory: paths.next()? })
        });
        mounts.min_by_key(|mount| !mount.is_v1)
    }

    /// Reads the quotas of the process's cgroup and of its visible ancestors. `cgroups` is the text of `/proc/self/cgroup`.
    fn read_quotas(&self, cgroups: &str) -> Vec<Quota> {
        let read =
            |at: PathBuf| Quota::read(at.clone(), self.is_v1, |file| read_to_string(at.join(file)).ok());
        self.directories(cgroups).into_iter().filter_map(read).collect()
    }

    /// Returns the directories of the process's cgroup and of its visible ancestors.
    fn directories(&self, cgroups: &str) -> Vec<PathBuf> {
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_match = if self.is_v1 { names_cpu(controllers) } else { controllers.is_empty() };
            // The path of a cgroup outside the process's namespace starts with `..`.
            Path::new(path).strip_prefix(&self.root).ok().filter(|path| is_match && !path.starts_with(".."))
        });
        own.into_iter().flat_map(Path::ancestors).map(|path| self.directory.join(path)).collect()
    }
}

fn names_cpu(list: &str) -> bool {
    list.split(',').any(|name| name == "cpu")
}

/// The quota of one cgroup, and its counters at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Quota {
    directory: PathBuf,
    /// The processor time that the cgroup may use in each period.
    runtime: Duration,
    period: Duration,
    /// The number of periods in which the cgroup was stopped.
    throttled_periods: u64,
    /// The duration of the stops, summed over all processors.
    throttled_time: Duration,
}

impl Quota {
    /// Returns `None` if the cgroup has no quota, which the files state as `max` or `-1`. `read` returns a file's text.
    fn read(directory: PathBuf, is_v1: bool, read: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let micros = |text: &str| text.trim().parse().ok().filter(|it| *it > 0).map(Duration::from_micros);
        let (runtime, period) = if is_v1 {
            (micros(&read("cpu.cfs_quota_us")?)?, micros(&read("cpu.cfs_period_us")?)?)
        } else {
            let limit = read("cpu.max")?;
            let (runtime, period) = limit.split_once(' ')?;
            (micros(runtime)?, micros(period)?)
        };
        let stat = read("cpu.stat")?;
        let counter = |key: &str| stat.lines().find_map(|line| line.strip_prefix(key)?.parse::<u64>().ok());
        let throttled_time = if is_v1 {
            Duration::from_nanos(counter("throttled_time ")?)
        } else {
            Duration::from_micros(counter("throttled_usec ")?)
        };
        Some(Quota {
            directory,
            runtime,
            period,
            throttled_periods: counter("nr_throttled ")?,
            throttled_time,
        })
    }

    /// Estimates for how many microseconds the cgroup was frozen since `earlier`.
    ///
    /// The kernel counts a stop once for each busy processor. In a throttled period, such a processor either uses the
    /// quota or is stopped, so the sum of both times gives the number of those processors.
    fn frozen_micros_since(&self, earlier: &Quota) -> u128 {
        let periods = u128::from(self.throttled_periods.saturating_sub(earlier.throttled_periods));
        let stopped = self.throttled_time.saturating_sub(earlier.throttled_time).as_micros();
        let (used, elapsed) = (periods * self.runtime.as_micros(), periods * self.period.as_micros());
        stopped.saturating_mul(elapsed).checked_div(stopped + used).unwrap_or(0).min(stopped)
    }
}

/// Decides from the samples whether the node is impaired.
#[derive(Debug, Default)]
struct Throttling {
    /// The samples of the window, and the last one before it.
    samples: VecDeque<(Instant, Vec<Quota>)>,
    /// The share in the present warning.
    reported_percent: Option<u128>,
}

impl Throttling {
    /// Adds a sample, and returns the detail of the warning.
    fn record(&mut self, now: Instant, quotas: Vec<Quota>) -> Option<String> {
        self.samples.push_back((now, quotas));
        while self.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= WINDOW) {
            self.samples.pop_front();
        }
        let reported = self.reported_percent.take();
        let ((began, earlier), (_, latest)) = self.samples.front().zip(self.samples.back())?;
        let elapsed = Some(now.since(*began)).filter(|elapsed| *elapsed >= WINDOW)?;
        let shares = latest.iter().filter_map(|quota| {
            let earlier = earlier.iter().find(|it| it.directory == quota.directory)?;
            Some(((100 * quota.frozen_micros_since(earlier) / elapsed.as_micros()).min(100), quota))
        });
        let (percent, quota) = shares.max_by_key(|(percent, _)| *percent)?;
        let rounded =
            (percent >= IMPAIRED_PERCENT).then(|| (percent + STEP_PERCENT / 2) / STEP_PERCENT * STEP_PERCENT);
        self.reported_percent = reported.filter(|it| it.abs_diff(percent) < STEP_PERCENT).or(rounded);
        let cores = (1_000.0 * quota.runtime.div_duration_f64(quota.period)).round() / 1_000.0;
        let (percent, seconds) = (self.reported_percent?, WINDOW.as_secs());
        Some(format!("frozen for about {percent}% of the last {seconds} s by a quota of {cores} CPU"))
    }
}

/// The entry point through which `testing/fuzz` reaches the parsers of the kernel's files. It is not a stable API.
#[doc(hidden)]
pub mod fuzz {
    use super::{IMPAIRED_PERCENT, Instant, Mount, PathBuf, Quota, Throttling, WINDOW};

    /// Parses `text` as the mount table and as the list of cgroups, and opens no file. Zero bytes also divide it into a
    /// quota, a period and two samples of `cpu.stat`. Panics if an invariant is violated.
    pub fn cgroup_files(text: &str) {
        if let Some(mount) = Mount::find(text).filter(|mount| mount.root.has_root()) {
            let is_inside =
                |it: &PathBuf| it.strip_prefix(&mount.directory).is_ok_and(|rest| !rest.starts_with(".."));
            assert!(mount.directories(text).iter().all(is_inside));
        }
        let [limit, period, earlier, later] = text.split('\0').collect::<Vec<_>>()[..] else { return };
        for is_v1 in [false, true] {
            let mut throttling = Throttling::default();
            for (now, stat) in [(Instant::START, earlier), (Instant::START + WINDOW, later)] {
                let quota = Quota::read(PathBuf::new(), is_v1, |file| match file {
                    "cpu.stat" => Some(stat.to_owned()),
                    "cpu.cfs_period_us" => Some(period.to_owned()),
                    _ => Some(limit.to_owned()),
                });
                throttling.record(now, Vec::from_iter(quota));
            }
            assert!(throttling.reported_percent.is_none_or(|it| (IMPAIRED_PERCENT..=100).contains(&it)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const V1: &str = "37 36 0:33 /docker/a\\134x2db /sys/fs/cgroup/cpu,cpuacct ro master:9 - cgroup cgroup rw,cpu,cpuacct\n";
    const V2: &str = "46 36 0:42 / /sys/fs/cgroup rw,relatime - cgroup2 cgroup2 rw,nsdelegate\n";
    const CPUSET: &str = "39 36 0:35 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset\n";

    #[test]
    fn hierarchy_with_the_controller_is_found() {
        let mount =
            |is_v1, root: &str, at: &str| Some(Mount { is_v1, root: root.into(), directory: at.into() });
        assert_eq!(Mount::find(&[CPUSET, V2].concat()), mount(false, "/", "/sys/fs/cgroup"));
        let hybrid = Mount::find(&[V2, CPUSET, V1].concat());
        assert_eq!(hybrid, mount(true, "/docker/a\\x2db", "/sys/fs/cgroup/cpu,cpuacct"));
        for text in ["", CPUSET, " - cgroup2", "1 2 3 / /proc rw - proc proc rw"] {
            assert_eq!(Mount::find(text), None, "{text}");
        }
    }

    fn quota(directory: &Path, runtime_ms: u64, throttled_periods: u64, throttled_ms: u64) -> Quota {
        let [runtime, period, throttled_time] = [runtime_ms, 100, throttled_ms].map(Duration::from_millis);
        Quota { directory: directory.to_owned(), runtime, period, throttled_periods, throttled_time }
    }

    #[test]
    fn parent_quota_is_read_in_both_versions() {
        let top = tempfile::tempdir().unwrap();
        let pod = top.path().join("pod");
        fs::create_dir_all(pod.join("node")).unwrap();
        for (file, content) in [
            ("node/cpu.max", "max 100000\n"),
            ("node/cpu.cfs_quota_us", "-1\n"),
            ("cpu.max", "20000 100000\n"),
            ("cpu.cfs_quota_us", "30000\n"),
            ("cpu.cfs_period_us", "100000\n"),
            ("cpu.stat", "nr_periods 9\nnr_throttled 7\nthrottled_usec 5000\nthrottled_time 6000000\n"),
        ] {
            fs::write(pod.join(file), content).unwrap();
        }
        let read = |is_v1, root: &str, cgroups| {
            Mount { is_v1, root: root.into(), directory: top.path().to_owned() }.read_quotas(cgroups)
        };
        let cgroups = "3:cpuset:/host\n2:cpu,cpuacct:/host/pod/node\n0::/pod/node\n";
        assert_eq!(read(false, "/", cgroups), [quota(&pod, 20, 7, 5)]);
        assert_eq!(read(true, "/host", cgroups), [quota(&pod, 30, 7, 6)]);
        for cgroups in ["", "0::/", "0::/gone", "0::/../pod"] {
            assert!(read(false, "/", cgroups).is_empty(), "{cgroups}");
        }
        fs::write(pod.join("cpu.stat"), "nr_throttled many\n").unwrap();
        assert!(read(false, "/", cgroups).is_empty());
    }

    /// Returns the detail at each second. `stopped_ms` has the throttled time of each of that second's ten periods.
    fn details(runtime_ms: u64, stopped_ms: &[u64]) -> Vec<Option<String>> {
        let (mut throttling, mut periods, mut total_ms) = (Throttling::default(), 0, 0);
        let seconds = stopped_ms.iter().zip(0..).map(|(stopped_ms, second)| {
            periods += if *stopped_ms > 0 { 10 } else { 0 };
            total_ms += 10 * stopped_ms;
            let quotas = vec![
                quota(Path::new("own"), runtime_ms, periods, total_ms),
                quota(Path::new("parent"), 900, 0, 0),
            ];
            let detail = throttling.record(Instant::START + Duration::from_secs(second), quotas);
            assert!(throttling.samples.len() <= 6);
            detail
        });
        seconds.collect()
    }

    #[test]
    fn lasting_freeze_warns_until_it_ends() {
        let details = details(20, &[80, 80, 80, 80, 80, 80, 70, 0, 0, 0]);
        let text =
            |percent| Some(format!("frozen for about {percent}% of the last 5 s by a quota of 0.2 CPU"));
        assert_eq!(details, [None, None, None, None, None, text(80), text(80), text(60), None, None]);
    }

    #[test]
    fn burst_or_light_throttling_does_not_warn() {
        assert!(details(5, &[0, 0, 0, 0, 0, 95, 95, 0, 0, 0]).iter().all(Option::is_none));
        assert!(details(60, &[40; 10]).iter().all(Option::is_none));
    }

    #[test]
    fn stops_of_several_processors_count_once() {
        // Eight processors run for 75 ms or 25 ms of each period.
        assert_eq!(details(600, &[200; 6])[5], None);
        assert_eq!(
            details(200, &[600; 6])[5].as_deref(),
            Some("frozen for about 80% of the last 5 s by a quota of 2 CPU")
        );
    }

    #[test]
    fn another_cgroup_or_a_reset_counter_does_not_warn() {
        for latest in [quota(Path::new("other"), 10, 900, 90_000), quota(Path::new("own"), 10, 0, 0)] {
            let mut throttling = Throttling::default();
            assert_eq!(throttling.record(Instant::START, vec![quota(Path::new("own"), 10, 50, 4_500)]), None);
            assert_eq!(throttling.record(Instant::START + WINDOW, vec![latest]), None);
        }
    }
}
