//! The kinds of fault, how a trial draws them, and how each is injected and healed.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use coterie_lab::ControlGroup;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::cluster::{
    Cluster, HOSTS, MEMBER_PORT, MEMBER_WORKER, PORT_WORKER, Program, SECRET, SEEDS, SERVICE_PORT,
    SOCKET_WORKER, WORKERS, programs_of,
};
use super::worker::{FAIL_FILE, POISON_FILE, UNHEALTHY_FILE};
use super::{holds_within, sleep};

/// A throttled host has one percent of a core, and stalls for up to one period.
const QUOTA_CORES: f64 = 0.01;
const QUOTA_PERIOD: Duration = Duration::from_millis(500);

/// Pings, grants and handshakes are smaller than this. The view, with the gateway's tags, is larger.
const LARGE_PACKETS: &str = "INPUT -i eth0 -m length --length 700:65535";

/// The number of attempts to find distinct hosts. It suffices for any pair of kinds that has them.
const DRAWS_MAX: usize = 200;

/// What happens to the hosts of a fault.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Kill,
    Pause,
    Cut,
    /// Cuts the connections that others open. TCP would make a loss of all packets in one direction a full cut.
    CutInbound,
    CutOutbound,
    /// The two hosts cannot reach each other.
    CutApart,
    /// Drops the connections from the workers among the hosts to the seeds among them. The seeds' probes still pass.
    Firewall,
    DropLargePackets,
    RestartWithoutLargePackets,
    /// The host's processes share a small CPU quota with a busy program.
    Throttle,
    DeleteData,
    /// Creates a file with this text, which the worker's application reads.
    Misbehave(&'static str, &'static str),
    /// Kills each process of the program after this many seconds.
    CrashLoop(Program, f64),
    /// Gives the peer a new HTTP secret, which its program lacks.
    RotateSecret,
    ExpireToken,
    Revoke,
}

/// The name, the harm, and the choices for each host. A kind that names no worker or no seed affects all.
type Kind = (&'static str, Harm, &'static [&'static [usize]]);

/// The member on the third worker shares its host's token, and would keep working.
const CLIENTS: [usize; 2] = [SOCKET_WORKER, PORT_WORKER];

const FAIL: Harm = Harm::Misbehave(FAIL_FILE, "0");
/// This takes longer than the 5 s within which a plain release counts as a failure.
const FAIL_SLOWLY: Harm = Harm::Misbehave(FAIL_FILE, "6");

const KINDS: [Kind; 34] = [
    ("seed-kill", Harm::Kill, &[&SEEDS]),
    ("seed-pause", Harm::Pause, &[&SEEDS]),
    ("seed-cut", Harm::Cut, &[&SEEDS]),
    ("seed-cut-inbound", Harm::CutInbound, &[&SEEDS]),
    ("seed-cut-outbound", Harm::CutOutbound, &[&SEEDS]),
    ("seed-large-packets", Harm::DropLargePackets, &[&SEEDS]),
    ("seed-cpu-quota", Harm::Throttle, &[&SEEDS]),
    ("worker-kill", Harm::Kill, &[&WORKERS]),
    ("worker-pause", Harm::Pause, &[&WORKERS]),
    ("worker-cut", Harm::Cut, &[&WORKERS]),
    ("worker-cut-inbound", Harm::CutInbound, &[&WORKERS]),
    ("worker-cut-outbound", Harm::CutOutbound, &[&WORKERS]),
    ("worker-large-packets", Harm::DropLargePackets, &[&WORKERS]),
    ("worker-cpu-quota", Harm::Throttle, &[&WORKERS]),
    ("two-seeds-kill", Harm::Kill, &[&SEEDS, &SEEDS]),
    ("seeds-cut-apart", Harm::CutApart, &[&SEEDS, &SEEDS]),
    ("seed-data-deleted", Harm::DeleteData, &[&SEEDS]),
    ("firewall-one-seed", Harm::Firewall, &[&WORKERS, &SEEDS]),
    ("firewall-two-seeds", Harm::Firewall, &[&WORKERS, &SEEDS, &SEEDS]),
    ("firewall-all-seeds", Harm::Firewall, &[&WORKERS]),
    ("firewall-all-workers", Harm::Firewall, &[]),
    ("restart-large-packets", Harm::RestartWithoutLargePackets, &[&WORKERS]),
    ("work-fails", FAIL, &[&WORKERS]),
    ("work-fails-slowly", FAIL_SLOWLY, &[&WORKERS]),
    ("all-work-fails", FAIL, &[]),
    ("all-work-fails-slowly", FAIL_SLOWLY, &[]),
    ("poison-shard", Harm::Misbehave(POISON_FILE, ""), &[]),
    ("member-crash-loop", Harm::CrashLoop(Program::Worker, 3.0), &[&[MEMBER_WORKER]]),
    ("peer-crash-loop", Harm::CrashLoop(Program::Node, 4.0), &[&WORKERS]),
    ("outdated-secret", Harm::RotateSecret, &[&[PORT_WORKER]]),
    ("check-fails", Harm::Misbehave(UNHEALTHY_FILE, ""), &[&WORKERS]),
    ("all-checks-fail", Harm::Misbehave(UNHEALTHY_FILE, ""), &[]),
    ("token-expired", Harm::ExpireToken, &[&CLIENTS]),
    ("token-revoked", Harm::Revoke, &[&CLIENTS]),
];

#[derive(Debug, PartialEq)]
pub(super) struct Fault {
    name: &'static str,
    harm: Harm,
    hosts: Vec<usize>,
}

/// Draws the trials of `TRIAL,...`. A trial is `control`, `all` for one of each kind, or `KIND[:HOST...][+KIND...]`.
pub(super) fn draw_trials(text: &str, rng: &mut StdRng) -> Result<Vec<Vec<Fault>>, String> {
    let texts =
        text.split(',').flat_map(|it| if it == "all" { KINDS.map(|it| it.0).into() } else { vec![it] });
    texts.map(|it| if it == "control" { Ok(Vec::new()) } else { draw_trial(it, rng) }).collect()
}

fn draw_trial(text: &str, rng: &mut StdRng) -> Result<Vec<Fault>, String> {
    for _ in 0..DRAWS_MAX {
        let mut faults = text.split('+').map(|it| draw_fault(it, rng)).collect::<Result<Vec<_>, _>>()?;
        // Two faults on one host could undo each other, as a restart ends a pause. So could two of one kind.
        let (mut hosts, mut names) = (BTreeSet::new(), BTreeSet::new());
        if faults.iter().all(|it| names.insert(it.name) && it.hosts.iter().all(|host| hosts.insert(*host))) {
            // These need a quorum, so they start first and end last.
            faults.sort_by_key(|it| !matches!(it.harm, Harm::DeleteData | Harm::Revoke));
            return Ok(faults);
        }
    }
    Err(format!("the faults {text} cannot have distinct kinds and hosts; choose others"))
}

/// Draws the hosts that `text` omits, and the kind if it is `any`.
fn draw_fault(text: &str, rng: &mut StdRng) -> Result<Fault, String> {
    let mut words = text.split(':');
    let kind = match words.next() {
        Some("any") => KINDS.choose(rng),
        name => KINDS.iter().find(|it| Some(it.0) == name),
    };
    let unknown = || format!("unknown fault {text}; the kinds are {}", KINDS.map(|it| it.0).join(" "));
    let &(name, harm, roles) = kind.ok_or_else(unknown)?;
    let hosts = roles.iter().map(|choices| match words.next() {
        Some(word) => choices.iter().copied().find(|host| HOSTS[*host] == word),
        None => choices.choose(rng).copied(),
    });
    let hosts = hosts.collect::<Option<_>>().filter(|_| words.next().is_none());
    Ok(Fault {
        name,
        harm,
        hosts: hosts.ok_or_else(|| format!("{text} names a host that {name} does not take"))?,
    })
}

/// Returns the text from which [`draw_trials`] builds the same faults.
pub(super) fn format(faults: &[Fault]) -> String {
    let text =
        |fault: &Fault| fault.hosts.iter().fold(fault.name.to_owned(), |text, it| text + ":" + HOSTS[*it]);
    if faults.is_empty() { "control".to_owned() } else { Vec::from_iter(faults.iter().map(text)).join("+") }
}

impl Fault {
    /// Returns the hosts whose work this fault interrupts again and again.
    pub(super) fn erratic_hosts(&self) -> impl Iterator<Item = String> {
        let is_erratic =
            matches!(self.harm, Harm::Throttle | Harm::CrashLoop(..) | Harm::Misbehave(FAIL_FILE, _));
        self.hosts.iter().filter(move |_| is_erratic).map(|host| HOSTS[*host].to_owned())
    }

    /// Returns the fault's hosts among `all`, or else all of those.
    fn among(&self, all: [usize; 3]) -> Vec<usize> {
        let named: Vec<usize> = self.hosts.iter().copied().filter(|it| all.contains(it)).collect();
        if named.is_empty() { all.into() } else { named }
    }

    fn targets(&self) -> Vec<usize> {
        match self.harm {
            Harm::Firewall | Harm::Misbehave(..) => self.among(WORKERS),
            _ => self.hosts.clone(),
        }
    }

    /// Returns the packets that `host` drops, as rules of iptables that start with their chain.
    fn rules(&self, cluster: &Cluster<'_>, host: usize) -> Vec<String> {
        let ports = (0..HOSTS.len()).map(|it| cluster.address(it).port()).chain([MEMBER_PORT, SERVICE_PORT]);
        let ports = format!(
            "-p tcp -m multiport --dports {}",
            Vec::from_iter(ports.map(|it| it.to_string())).join(",")
        );
        let others = self.hosts.iter().filter(|it| **it != host).map(|it| cluster.address(*it).ip());
        let seeds = self.among(SEEDS).into_iter().map(|it| cluster.address(it));
        match self.harm {
            Harm::Cut => vec!["INPUT -i eth0".to_owned(), "OUTPUT -o eth0".to_owned()],
            Harm::CutInbound => vec![format!("INPUT -i eth0 {ports}")],
            Harm::CutOutbound => vec![format!("OUTPUT -o eth0 {ports}")],
            Harm::CutApart => others.map(|ip| format!("INPUT -s {ip}")).collect(),
            Harm::Firewall => {
                seeds.map(|it| format!("OUTPUT -d {} -p tcp --dport {}", it.ip(), it.port())).collect()
            }
            Harm::DropLargePackets | Harm::RestartWithoutLargePackets => vec![LARGE_PACKETS.to_owned()],
            _ => Vec::new(),
        }
    }

    /// Injects the fault, or heals it if `is_on` is false.
    pub(super) fn set(&self, cluster: &Cluster<'_>, is_on: bool) {
        for host in self.targets() {
            for rule in self.rules(cluster, host) {
                let line = format!("{} {rule} -j DROP", if is_on { "-A" } else { "-D" });
                cluster.lab.iptables(host, &Vec::from_iter(line.split(' '))).unwrap();
            }
            set_harm(cluster, self.harm, host, is_on);
        }
    }
}

/// Applies or undoes the part of `harm` that is not a firewall rule.
fn set_harm(cluster: &Cluster<'_>, harm: Harm, host: usize, is_on: bool) {
    let programs = programs_of(host).iter().copied();
    match (harm, is_on) {
        (Harm::Kill, true) => programs.for_each(|it| cluster.kill(host, it)),
        (Harm::Kill, false) => programs.for_each(|it| cluster.start(host, it)),
        (Harm::Pause, _) => programs.for_each(|program| {
            cluster.with(host, program, |service| {
                service.is_paused = is_on;
                service.process.iter_mut().for_each(|it| if is_on { it.pause() } else { it.resume() });
            });
        }),
        (Harm::RestartWithoutLargePackets, true) => programs.for_each(|it| cluster.restart(host, it)),
        (Harm::Throttle, true) => {
            let create = || ControlGroup::create(&format!("{}-{host}", cluster.lab.name()));
            let group = cluster.groups[host].get_or_init(|| create().expect("a writable cgroup file system"));
            for program in programs {
                cluster
                    .with(host, program, |it| it.process.iter().for_each(|it| group.add(it.id()).unwrap()));
            }
            cluster.start(host, Program::Busy);
            group.limit(Some(QUOTA_CORES), QUOTA_PERIOD).unwrap();
        }
        (Harm::Throttle, false) => {
            let group = cluster.groups[host].get().unwrap();
            group.limit(None, QUOTA_PERIOD).unwrap();
            cluster.kill(host, Program::Busy);
            assert!(group.throttled_periods() > Some(0), "the quota has not throttled {}", HOSTS[host]);
        }
        (Harm::DeleteData, _) => {
            cluster.kill(host, Program::Node);
            fs::remove_dir_all(cluster.file(host, "data")).unwrap();
            let other = (host + 1) % SEEDS.len();
            let line = format!("seed-replace {} --seed={}", cluster.address(host), cluster.address(other));
            let is_replaced = || cluster.administer(other, &line).status.success();
            assert!(is_on || holds_within(60.0, is_replaced), "{:?}", cluster.administer(other, &line));
            cluster.start(host, Program::Node);
        }
        (Harm::Misbehave(file, text), true) => fs::write(cluster.file(host, file), text).unwrap(),
        // Another fault may have had the same file.
        (Harm::Misbehave(file, _), false) => drop(fs::remove_file(cluster.file(host, file))),
        (Harm::CrashLoop(program, seconds), _) => {
            cluster.with(host, program, |it| it.lifetime = is_on.then_some(seconds));
        }
        (Harm::RotateSecret, _) => {
            let prefix = if is_on { "new" } else { "" };
            fs::write(cluster.file(host, "http.token"), format!("{prefix}{SECRET}")).unwrap();
        }
        (Harm::ExpireToken, true) => {
            // The peer is installed again, because its former token would still admit its address.
            cluster.stop(host, Program::Node);
            fs::remove_dir_all(cluster.file(host, "state")).unwrap();
            cluster.issue_join_token(host, "1s");
            sleep(2.0);
            cluster.start(host, Program::Node);
        }
        (Harm::Revoke, true) => {
            let line = format!("revoke {}", cluster.address(host));
            assert!(
                SEEDS.iter().any(|it| cluster.administer(*it, &line).status.success()),
                "{line} has failed"
            );
        }
        (Harm::ExpireToken | Harm::Revoke, false) => {
            cluster.issue_join_token(host, "90days");
            cluster.restart(host, Program::Node);
        }
        _ => {}
    }
}

#[test]
fn number_and_printed_text_repeat_a_trial() {
    let draw = |text: &str, number| draw_trials(text, &mut StdRng::seed_from_u64(number));
    for number in 0..20 {
        let trials = draw("control,all,any+any,any+any", number).unwrap();
        assert_eq!(trials.len(), KINDS.len() + 3);
        assert_eq!(draw("control,all,any+any,any+any", number).unwrap(), trials);
        assert_eq!(draw(&Vec::from_iter(trials.iter().map(|it| format(it))).join(","), 0), Ok(trials));
    }
    assert_eq!(draw("two-seeds-kill+token-revoked", 1).unwrap()[0][0].name, "token-revoked");
    for text in ["flood", "seed-kill:worker-1", "seed-kill:seed-1:seed-2", "two-seeds-kill+seeds-cut-apart"] {
        assert!(draw(text, 1).is_err(), "{text}");
    }
}
