//! CPU quotas, for both versions of the cgroup file system.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// A control group with the CPU controller. Drop it after its processes, because only an empty one can be removed.
#[derive(Debug)]
pub struct ControlGroup(PathBuf);

impl ControlGroup {
    /// Creates a group without a quota. Returns `None` without root or a writable cgroup file system.
    pub fn create(name: &str) -> Option<Self> {
        let root =
            ["/sys/fs/cgroup/cpu", "/sys/fs/cgroup"].map(Path::new).into_iter().find(|it| it.is_dir())?;
        let path = root.join(format!("coterie-test-{name}-{}", std::process::id()));
        fs::create_dir(&path).ok()?;
        let group = ControlGroup(path);
        ["cpu.max", "cpu.cfs_quota_us"].iter().any(|file| group.0.join(file).exists()).then_some(group)
    }

    /// Moves a process into the group.
    pub fn add(&self, process: u32) -> io::Result<()> {
        fs::write(self.0.join("cgroup.procs"), process.to_string())
    }

    /// Gives the group the time of `cores` processors in each `period`. `None` lifts the quota.
    pub fn limit(&self, cores: Option<f64>, period: Duration) -> io::Result<()> {
        let quota = cores.map(|it| period.mul_f64(it).as_micros().to_string());
        if self.0.join("cpu.max").exists() {
            let quota = quota.as_deref().unwrap_or("max");
            return fs::write(self.0.join("cpu.max"), format!("{quota} {}", period.as_micros()));
        }
        fs::write(self.0.join("cpu.cfs_period_us"), period.as_micros().to_string())?;
        fs::write(self.0.join("cpu.cfs_quota_us"), quota.as_deref().unwrap_or("-1"))
    }

    /// Returns the number of periods in which the group has used up its quota.
    pub fn throttled_periods(&self) -> Option<u64> {
        let text = fs::read_to_string(self.0.join("cpu.stat")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok())
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
