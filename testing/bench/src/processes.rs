//! Reads the CPU time and memory use of processes from Linux's `/proc`.

use std::time::Duration;

/// Tracks the CPU time of a set of processes.
#[derive(Debug)]
pub(super) struct CpuTracker {
    processes: Vec<(u32, CpuTime)>,
}

/// The CPU time of one process.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuTime {
    pub(super) total: Duration,
    /// The part of the total that was spent in the kernel.
    pub(super) in_kernel: Duration,
}

impl CpuTracker {
    /// Starts tracking the processes with these PIDs.
    pub(super) fn new(processes: impl Iterator<Item = u32>) -> Self {
        CpuTracker { processes: processes.map(|process| (process, processor_time(process))).collect() }
    }

    /// Returns each process's CPU time since the last call.
    pub(super) fn sample(&mut self) -> Vec<CpuTime> {
        let spent = |(process, before): &mut (u32, CpuTime)| {
            let now = processor_time(*process);
            let before = std::mem::replace(before, now);
            CpuTime {
                total: now.total.saturating_sub(before.total),
                in_kernel: now.in_kernel.saturating_sub(before.in_kernel),
            }
        };
        self.processes.iter_mut().map(spent).collect()
    }
}

/// Returns a process's CPU time, or zero if it is unavailable.
///
/// The total is the scheduler's exact count. The kernel's share is estimated from 100 samples per second.
fn processor_time(process: u32) -> CpuTime {
    let (all, in_kernel) = sampled_time(process);
    let share = if all.is_zero() { 0.0 } else { in_kernel.as_secs_f64() / all.as_secs_f64() };
    let total = scheduled_time(process).unwrap_or(all);
    CpuTime { total, in_kernel: total.mul_f64(share) }
}

/// Returns the scheduler's count of CPU time, summed over the threads, if it is available.
fn scheduled_time(process: u32) -> Option<Duration> {
    let of_thread = |thread: std::io::Result<std::fs::DirEntry>| {
        // The thread may have just exited.
        let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        Some(Duration::from_nanos(text.split_whitespace().next()?.parse().ok()?))
    };
    let times: Vec<Duration> =
        std::fs::read_dir(format!("/proc/{process}/task")).ok()?.filter_map(of_thread).collect();
    (!times.is_empty()).then(|| times.into_iter().sum())
}

/// Returns how long a process's main thread has waited for a free core, or zero if that is unavailable.
pub(super) fn run_queue_time(process: u32) -> Duration {
    let text = std::fs::read_to_string(format!("/proc/{process}/schedstat")).unwrap_or_default();
    Duration::from_nanos(text.split_whitespace().nth(1).and_then(|it| it.parse().ok()).unwrap_or_default())
}

/// Returns the sampled CPU time: the total, and the part in the kernel.
fn sampled_time(process: u32) -> (Duration, Duration) {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The command name in parentheses may contain spaces, so count fields from its end.
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let mut ticks = fields.skip(11).filter_map(|field| field.parse::<u64>().ok());
    let mut time = || Duration::from_millis(ticks.next().unwrap_or_default() * 10);
    let own = time();
    let in_kernel = time();
    (own + in_kernel, in_kernel)
}

/// Returns a process's resident memory in bytes, including shared pages, or 0 if it is unavailable.
pub(super) fn resident_memory(process: u32) -> u64 {
    memory(process, "VmRSS:")
}

/// Returns a process's private resident memory in bytes.
pub(super) fn private_memory(process: u32) -> u64 {
    memory(process, "RssAnon:")
}

fn memory(process: u32, which: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(which)).unwrap_or_default();
    line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).unwrap_or_default() << 10
}
