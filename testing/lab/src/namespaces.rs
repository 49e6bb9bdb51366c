//! Hosts that are network namespaces on a dedicated bridge. Each node is a process on this machine.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use coterie_common::{Address, Role};

use super::host::LabHost;
use super::layout::HostLayout;
use super::reaper::Reaper;
use super::tool::run;
use coterie_local_cluster::directory::{seed_list_path, stderr_path};
use coterie_local_cluster::process::STOP_TIME_MAX;
use coterie_local_cluster::{Command, NodeProcess, NodeRecord};

/// The first two octets of the addresses. They are not reachable from outside the lab.
const NETWORK: [u8; 2] = [10, 214];

/// The name of the file that fills a disk.
const FILLER: &str = "filler";

/// The namespaces of one lab.
#[derive(Debug)]
pub(super) struct Namespaces {
    /// The lab's name. It is short, because an interface name has at most 15 characters.
    lab: String,
    program: PathBuf,
    plan: HostLayout,
    names: Vec<String>,
    files: PathBuf,
    /// The hosts whose disks are frozen. Their processes cannot exit until the disk is thawed.
    frozen: Vec<usize>,
    processes: Vec<Option<NodeProcess>>,
    _reaper: Reaper,
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        while let Some(index) = self.frozen.pop() {
            let _ = run("fsfreeze", &["--unfreeze", &self.data(index).display().to_string()]);
        }
    }
}

/// Returns whether this process can create network namespaces, which requires root and `ip`.
pub fn may_make_namespaces() -> bool {
    rustix::process::geteuid().is_root() && run("ip", &["netns", "list"]).is_ok()
}

/// Returns whether this machine has loop devices and `mkfs.ext4`, which [`super::Lab::give_real_disk`] needs.
pub fn may_make_disks() -> bool {
    run("losetup", &["--find"]).is_ok() && run("mkfs.ext4", &["-V"]).is_ok()
}

impl Namespaces {
    pub(super) fn new(
        program: PathBuf,
        names: &[(String, Role, u16)],
        files: &Path,
        plan: HostLayout,
    ) -> io::Result<(Self, Vec<Address>)> {
        static LABS: AtomicU32 = AtomicU32::new(1);
        let lab = format!("cl{}x{:02}", std::process::id(), LABS.fetch_add(1, Ordering::Relaxed));
        let namespaces: Vec<String> = names.iter().map(|(name, ..)| format!("{lab}-{name}")).collect();
        let veths: Vec<String> = (0..names.len()).map(|index| outside(&lab, index)).collect();
        // Closing connections can keep a deleted namespace alive, so the script deletes the veth pairs explicitly.
        let script = format!(
            "for d in \"$1\"/data/*; do mountpoint -q \"$d\" && fsfreeze --unfreeze \"$d\"; done\n\
             for n in {}; do ip netns pids $n | xargs -r kill -9; ip netns del $n; done\n\
             for c in {lab} {}; do ip link del $c; done\n\
             [ -e \"$1/kept\" ] || umount -l \"$1\"/data/*\n\
             iptables -w -D DOCKER-USER -i {lab} -o {lab} -j ACCEPT",
            namespaces.join(" "),
            veths.join(" ")
        );
        let reaper = Reaper::new(&script, files)?;
        run("ip", &["link", "add", &lab, "type", "bridge"])?;
        run("ip", &["link", "set", &lab, "up"])?;
        // Docker's firewall drops traffic on unknown bridges. Without Docker this command fails and is not needed.
        let _ = run("iptables", &["-w", "-I", "DOCKER-USER", "-i", &lab, "-o", &lab, "-j", "ACCEPT"]);
        let [a, b] = NETWORK;
        let mut addresses = Vec::new();
        for (index, (namespace, (_, _, port))) in namespaces.iter().zip(names).enumerate() {
            let address = Address::new([a, b, 0, 11 + index as u8].into(), *port);
            let outside = &veths[index];
            let ip = format!("{}/24", address.ip());
            run("ip", &["netns", "add", namespace])?;
            let pair = ["link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns", namespace];
            run("ip", &pair)?;
            run("ip", &["link", "set", outside, "master", &lab, "up"])?;
            run("ip", &["-n", namespace, "address", "add", &ip, "dev", "eth0"])?;
            run("ip", &["-n", namespace, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", namespace, "link", "set", "lo", "up"])?;
            addresses.push(address);
        }
        let seeds = names.iter().zip(&addresses).filter(|((_, role, _), _)| *role == Role::Seed);
        let list: String = seeds.map(|(_, a)| format!("{},{}\n", a.ip(), a.port())).collect();
        std::fs::write(seed_list_path(files), list)?;
        let processes = names.iter().map(|_| None).collect();
        let files = files.to_owned();
        let frozen = Vec::new();
        let made =
            Namespaces { lab, program, plan, names: namespaces, files, frozen, processes, _reaper: reaper };
        Ok((made, addresses))
    }

    pub(super) fn lab(&self) -> &str {
        &self.lab
    }

    pub(super) fn name(&self, index: usize) -> String {
        self.names[index].clone()
    }

    fn record(&self, index: usize, role: Role, address: Address, log: PathBuf) -> NodeRecord {
        let data = (role == Role::Seed).then(|| self.data(index));
        NodeRecord { role: role.lower().to_owned(), address, http: None, pid: None, log, data, key: None }
    }

    pub(super) fn start(&mut self, index: usize, host: &LabHost) -> io::Result<()> {
        let record = self.record(index, host.role, host.address, host.log.clone());
        let mut args = match host.role {
            Role::Seed => self.plan.seed_args.clone(),
            Role::Peer => self.plan.peer_args.clone(),
        };
        // A peer has this directory only with a disk of its own.
        if host.role == Role::Peer && self.data(index).exists() {
            args.insert(0, format!("--state-dir={}", self.data(index).join("state").display()));
        }
        let mut program = std::process::Command::new("ip");
        program.args(["netns", "exec", &self.names[index]]).arg(&self.program);
        self.processes[index] = Some(Command::new(program, &record, &self.files, &args).spawn()?);
        Ok(())
    }

    fn process(&mut self, index: usize) -> io::Result<&mut NodeProcess> {
        let name = &self.names[index];
        self.processes[index]
            .as_mut()
            .ok_or_else(|| io::Error::other(format!("no node is running in {name}")))
    }

    /// Returns the ID of the node's process.
    pub(super) fn pid(&mut self, index: usize) -> io::Result<u32> {
        self.process(index).map(|process| process.id())
    }

    pub(super) fn kill(&mut self, index: usize) -> io::Result<()> {
        let is_frozen = self.frozen.contains(&index);
        let process = self.process(index)?;
        process.kill();
        // A process on a frozen disk exits only after the thaw.
        if !is_frozen {
            process.wait_or_kill(STOP_TIME_MAX);
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, index: usize) -> io::Result<()> {
        let process = self.process(index)?;
        process.terminate();
        process.wait_or_kill(STOP_TIME_MAX);
        Ok(())
    }

    pub(super) fn pause(&mut self, index: usize) -> io::Result<()> {
        self.process(index)?.pause();
        Ok(())
    }

    pub(super) fn resume(&mut self, index: usize) -> io::Result<()> {
        self.process(index)?.resume();
        Ok(())
    }

    pub(super) fn is_running(&mut self, index: usize) -> bool {
        self.processes[index].as_mut().is_some_and(NodeProcess::is_alive)
    }

    fn data(&self, index: usize) -> PathBuf {
        self.files.join("data").join(&self.names[index])
    }

    /// Erases the contents of the data directory. A disk that is mounted there stays mounted.
    pub(super) fn lose_disk(&mut self, index: usize) -> io::Result<()> {
        for entry in std::fs::read_dir(self.data(index))? {
            let path = entry?.path();
            if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }?;
        }
        Ok(())
    }

    pub(super) fn give_disk(&mut self, index: usize, mib: u32) -> io::Result<()> {
        let data = self.data(index);
        std::fs::create_dir_all(&data)?;
        let size = format!("size={mib}m");
        let mount_point = data.display().to_string();
        run("mount", &["-t", "tmpfs", "-o", &size, &self.names[index], &mount_point]).map(drop)
    }

    /// Mounts an ext4 loop device, which can be frozen, on the data directory. Returns that directory.
    pub(super) fn give_real_disk(&mut self, index: usize, mib: u32) -> io::Result<PathBuf> {
        let data = self.data(index);
        let image = self.files.join(format!("disk_{index}"));
        std::fs::create_dir_all(&data)?;
        std::fs::File::create(&image)?.set_len(u64::from(mib) << 20)?;
        let image = image.display().to_string();
        let mount_point = data.display().to_string();
        run("mkfs.ext4", &["-q", "-F", &image])?;
        run("mount", &["-o", "loop", &image, &mount_point])?;
        Ok(data)
    }

    pub(super) fn freeze_disk(&mut self, index: usize) -> io::Result<()> {
        let data = self.data(index).display().to_string();
        // Without a mount there, `fsfreeze` could freeze this machine's own disk.
        run("mountpoint", &["-q", &data])?;
        run("fsfreeze", &["--freeze", &data])?;
        self.frozen.push(index);
        Ok(())
    }

    pub(super) fn thaw_disk(&mut self, index: usize) -> io::Result<()> {
        run("fsfreeze", &["--unfreeze", &self.data(index).display().to_string()])?;
        self.frozen.retain(|frozen| *frozen != index);
        Ok(())
    }

    pub(super) fn set_read_only(&mut self, index: usize, is_read_only: bool) -> io::Result<()> {
        let options = if is_read_only { "remount,ro" } else { "remount,rw" };
        run("mount", &["-o", options, &self.data(index).display().to_string()]).map(drop)
    }

    pub(super) fn fill_disk(&mut self, index: usize) -> io::Result<()> {
        let mut filler = std::fs::File::create(self.data(index).join(FILLER))?;
        loop {
            match filler.write_all(&[0; 4096]) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn free_disk(&mut self, index: usize) -> io::Result<()> {
        std::fs::remove_file(self.data(index).join(FILLER))
    }

    pub(super) fn network(&mut self, index: usize) -> io::Result<std::fs::File> {
        std::fs::File::open(Path::new("/run/netns").join(&self.names[index]))
    }

    pub(super) fn disable_gso(&self, index: usize) -> io::Result<()> {
        run("ip", &["-n", &self.names[index], "link", "set", "eth0", "gso_max_segs", "1"]).map(drop)
    }

    pub(super) fn limit_rate(&self, index: usize, kbits: Option<u32>) -> io::Result<()> {
        let queue =
            kbits.map_or("pfifo".to_owned(), |rate| format!("tbf rate {rate}kbit burst 16kb latency 50ms"));
        let inward = format!("qdisc add dev {} root {queue}", outside(&self.lab, index));
        let outward = format!("-n {} qdisc add dev eth0 root {queue}", self.names[index]);
        [inward, outward]
            .iter()
            .try_for_each(|line| run("tc", &line.split(' ').collect::<Vec<_>>()).map(drop))
    }

    /// Sets the algorithm on each host's route, because a namespace's own setting accepts only those that the machine allows.
    pub(super) fn set_congestion_control(&self, algorithm: &str) -> io::Result<()> {
        let [a, b] = NETWORK;
        let network = format!("{a}.{b}.0.0/24");
        self.names.iter().try_for_each(|name| {
            run("ip", &["-n", name, "route", "change", &network, "dev", "eth0", "congctl", algorithm])
                .map(drop)
        })
    }

    pub(super) fn received_bytes(&self, index: usize) -> io::Result<u64> {
        let text = run("tc", &["-s", "-j", "qdisc", "show", "dev", &outside(&self.lab, index)])?;
        let queues: serde_json::Value = serde_json::from_str(&text)?;
        queues[0]["bytes"]
            .as_u64()
            .ok_or_else(|| io::Error::other(format!("tc printed no byte count: {text}")))
    }

    pub(super) fn stderr(&self, index: usize, host: &LabHost) -> String {
        let record = self.record(index, host.role, host.address, host.log.clone());
        std::fs::read_to_string(stderr_path(&record)).unwrap_or_default()
    }

    pub(super) fn disconnect(&self, index: usize) -> io::Result<()> {
        run("ip", &["link", "set", &outside(&self.lab, index), "down"]).map(drop)
    }

    pub(super) fn connect(&self, index: usize) -> io::Result<()> {
        run("ip", &["link", "set", &outside(&self.lab, index), "up"]).map(drop)
    }

    /// Makes the bridge forward or drop a host's packets. The host keeps its carrier, its routes and its neighbour
    /// cache.
    pub(super) fn set_forwarding(&self, index: usize, forwards: bool) -> io::Result<()> {
        run(
            "bridge",
            &["link", "set", "dev", &outside(&self.lab, index), "state", if forwards { "3" } else { "0" }],
        )
        .map(drop)
    }
}

/// Returns the name of the bridge's end of a host's veth pair.
fn outside(lab: &str, index: usize) -> String {
    format!("{lab}h{index}")
}
