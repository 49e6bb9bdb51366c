//! What processes take, as Linux counts it.

use std::time::Duration;

/// The time that processes have had on the processors.
#[derive(Debug)]
pub(super) struct ProcessorTime {
    processes: Vec<(u32, Spent)>,
}

/// What one has had.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Spent {
    pub(super) in_all: Duration,
    /// Of that, in the kernel on its behalf.
    pub(super) in_kernel: Duration,
}

impl ProcessorTime {
    /// Of these, from now on.
    pub(super) fn of(processes: impl Iterator<Item = u32>) -> Self {
        ProcessorTime { processes: processes.map(|process| (process, processor_time(process))).collect() }
    }

    /// What each has had since this was asked last.
    pub(super) fn spent(&mut self) -> Vec<Spent> {
        let spent = |(process, before): &mut (u32, Spent)| {
            let now = processor_time(*process);
            let before = std::mem::replace(before, now);
            Spent {
                in_all: now.in_all.saturating_sub(before.in_all),
                in_kernel: now.in_kernel.saturating_sub(before.in_kernel),
            }
        };
        self.processes.iter_mut().map(spent).collect()
    }
}

/// Nothing where it is not told. What is spent in all the scheduler counts exactly, thread by thread; how much of that
/// is the kernel's follows from samples, a hundred a second.
fn processor_time(process: u32) -> Spent {
    let (all, in_kernel) = sampled_time(process);
    let share = if all.is_zero() { 0.0 } else { in_kernel.as_secs_f64() / all.as_secs_f64() };
    let in_all = scheduled_time(process).unwrap_or(all);
    Spent { in_all, in_kernel: in_all.mul_f64(share) }
}

/// None where the kernel does not tell.
fn scheduled_time(process: u32) -> Option<Duration> {
    let of_thread = |thread: std::io::Result<std::fs::DirEntry>| {
        // It may have ended just now.
        let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        Some(Duration::from_nanos(text.split_whitespace().next()?.parse().ok()?))
    };
    let times: Vec<Duration> =
        std::fs::read_dir(format!("/proc/{process}/task")).ok()?.filter_map(of_thread).collect();
    (!times.is_empty()).then(|| times.into_iter().sum())
}

/// In all, and in the kernel on its behalf.
fn sampled_time(process: u32) -> (Duration, Duration) {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The name, in brackets, may have spaces: what is counted is what follows.
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
    let mut ticks = fields.skip(11).filter_map(|field| field.parse::<u64>().ok());
    let mut time = || Duration::from_millis(ticks.next().unwrap_or_default() * 10);
    let own = time();
    let in_kernel = time();
    (own + in_kernel, in_kernel)
}

/// The bytes that a process has in memory, with the pages of programs that it shares with others; nothing where it is
/// not told.
pub(super) fn resident(process: u32) -> u64 {
    memory(process, "VmRSS:")
}

/// The bytes of that which are its alone.
pub(super) fn own_memory(process: u32) -> u64 {
    memory(process, "RssAnon:")
}

fn memory(process: u32, which: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(which)).unwrap_or_default();
    line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).unwrap_or_default() << 10
}
