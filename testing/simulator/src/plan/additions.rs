//! Generates middleboxes, revocations, token renewals and restores of all seeds.
//!
//! Each has its own RNG, so that it does not change the other faults of a plan.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::fault::{Fault, SPARE_SEEDS};
use super::swarm::Swarm;
use crate::model::host::Host;
use crate::model::middlebox::{Firewall, Proxy};

/// The share of plans with middleboxes, among those with `--lease` and among the others.
const HAS_MIDDLEBOXES: (f64, f64) = (0.6, 0.15);

/// The share of secure clusters in which members are revoked.
const HAS_REVOCATIONS: f64 = 0.6;

/// The share of secure clusters whose peers have a token file.
const HAS_TOKENS: f64 = 0.6;

/// The share of plans in which all seeds are restored.
const HAS_RESTORE: f64 = 0.2;

/// Faults with their times in milliseconds.
type Faults = Vec<(u64, Fault)>;

/// Returns the additional faults of the plan with this RNG seed, unsorted.
pub(super) fn generate(rng_seed: u64, swarm: &Swarm) -> Faults {
    let mut faults = Vec::new();
    let mut add = |stream: u64, share: f64, generate: fn(&mut ChaCha8Rng, &Swarm) -> Faults| {
        let mut rng = ChaCha8Rng::seed_from_u64(rng_seed.rotate_left(32) ^ stream);
        if rng.random_bool(share) {
            faults.extend(generate(&mut rng, swarm));
        }
    };
    add(3, if swarm.lease.is_zero() { HAS_MIDDLEBOXES.1 } else { HAS_MIDDLEBOXES.0 }, middleboxes);
    add(4, if swarm.is_secure { HAS_REVOCATIONS } else { 0.0 }, revocations);
    add(5, HAS_RESTORE, restore);
    add(8, if swarm.is_secure { HAS_TOKENS } else { 0.0 }, tokens);
    faults.retain(|(at, _)| *at < chaos_ms(swarm));
    faults
}

fn chaos_ms(swarm: &Swarm) -> u64 {
    swarm.chaos.as_millis() as u64
}

fn millis(rng: &mut ChaCha8Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

fn all_seeds(swarm: &Swarm) -> impl Iterator<Item = Host> {
    (0..swarm.seeds + SPARE_SEEDS).map(Host::Seed)
}

fn middleboxes(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Faults {
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(1..=6) {
        let at = rng.random_range(1_000..chaos_ms(swarm));
        let peer = rng.random_range(0..swarm.peers);
        match rng.random_range(0..4) {
            0 | 1 => faults.push((at, firewall(rng, swarm, peer))),
            2 => faults.extend(proxy(rng, swarm, at, peer)),
            _ => faults.push((at, Fault::Impostor(peer))),
        }
        if rng.random_bool(0.3) {
            faults.extend(seed_failure(rng, swarm, at));
        }
        if rng.random_bool(0.4) {
            faults.push((at + rng.random_range(50..8_000), Fault::Heal));
        }
    }
    faults
}

/// Generates a firewall in front of `peer`, against all other hosts or a random part of them.
pub(super) fn firewall(rng: &mut ChaCha8Rng, swarm: &Swarm, peer: usize) -> Fault {
    let rule = if rng.random_bool(0.7) { Firewall::ResetsAll } else { Firewall::RefusesNew };
    let share = if rng.random_bool(0.5) { 1.0 } else { rng.random_range(0.2..0.9) };
    let others = all_seeds(swarm).chain((0..swarm.peers).filter(|other| *other != peer).map(Host::Peer));
    Fault::Firewall(peer, rule, others.filter(|_| rng.random_bool(share)).collect())
}

/// Generates a proxy in front of `peer` or of a seed, whose target then fails.
fn proxy(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64, peer: usize) -> Faults {
    let seed = Host::Seed(rng.random_range(0..swarm.seeds));
    let host = if rng.random_bool(0.7) { Host::Peer(peer) } else { seed };
    let proxy = if rng.random_bool(0.5) { Proxy::Closes } else { Proxy::StaysSilent };
    let failure = if rng.random_bool(0.5) { Fault::Kill(host) } else { Fault::DropInbound(host) };
    let fails_at = at + rng.random_range(0..1_000);
    let restart = (fails_at + rng.random_range(50..8_000), Fault::Start(host));
    vec![(at, Fault::Proxy(host, proxy)), (fails_at, failure), restart]
}

/// Generates a change of leader or a quick restart of a seed soon after `at`, while a removal may be waiting for a
/// lease.
fn seed_failure(rng: &mut ChaCha8Rng, swarm: &Swarm, at: u64) -> Faults {
    let at = at + rng.random_range(0..=swarm.lease.as_millis() as u64 + 300);
    let seed = Host::Seed(rng.random_range(0..swarm.seeds));
    if rng.random_bool(0.5) {
        vec![(at, Fault::DeposeLeader)]
    } else {
        vec![(at, Fault::Kill(seed)), (at + rng.random_range(1..500), Fault::Start(seed))]
    }
}

/// Generates a first token and its renewals, and revocations that keep the token.
fn tokens(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Faults {
    let mut faults = vec![(0, Fault::RenewToken { is_reusable: rng.random_bool(0.8) })];
    for _ in 0..rng.random_range(0..=6) {
        let renewal = Fault::RenewToken { is_reusable: rng.random_bool(0.8) };
        faults.push((rng.random_range(1_000..chaos_ms(swarm)), renewal));
    }
    for _ in 0..rng.random_range(0..=2) {
        let at = rng.random_range(1_000..chaos_ms(swarm));
        let peer = rng.random_range(0..swarm.peers);
        faults.push((at, Fault::RevokeKeepingToken(peer)));
        match rng.random_range(0..4) {
            0 => faults.extend(seed_failure(rng, swarm, at)),
            // Two operators disagree about the token.
            1 => faults.push((at, Fault::Revoke(peer))),
            _ => {}
        }
    }
    faults
}

fn revocations(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Faults {
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(1..=4) {
        let at = rng.random_range(1_000..chaos_ms(swarm));
        faults.push((at, Fault::Revoke(rng.random_range(0..swarm.peers))));
        if rng.random_bool(0.5) {
            faults.extend(seed_failure(rng, swarm, at));
        }
    }
    faults
}

/// Generates a backup, changes that the restore discards, the restore, and changes that reuse the discarded epochs.
fn restore(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Faults {
    let until = chaos_ms(swarm);
    let backed_up = rng.random_range(until / 8..until / 2);
    let restored = backed_up + rng.random_range(50..until / 3);
    let downtime = millis(rng, 10..3_000);
    let back = restored + downtime.as_millis() as u64;
    let mut faults = vec![(backed_up, Fault::BackUpSeeds), (restored, Fault::RestoreSeeds(downtime))];
    faults.extend(changes(rng, swarm, backed_up..restored, 8));
    faults.extend(changes(rng, swarm, back..back + 3_000, 24));
    // These peers miss the restore, so that the seeds can pass their epoch before they reconnect.
    let share = rng.random_range(0.0..0.6);
    let absent: Vec<Host> = (0..swarm.peers).filter(|_| rng.random_bool(share)).map(Host::Peer).collect();
    let leave = rng.random_range(backed_up..restored);
    let return_at = back + rng.random_range(0..8_000);
    match rng.random_range(0..3) {
        0 => {
            let cut_off = Fault::Partition(all_seeds(swarm).collect(), absent);
            faults.extend([(leave.max(restored.saturating_sub(1_500)), cut_off), (return_at, Fault::Heal)]);
        }
        1 => {
            let at = leave.max(restored.saturating_sub(500));
            let pause = Duration::from_millis(return_at - at);
            faults.extend(absent.into_iter().map(|peer| (at, Fault::Pause(peer, pause))));
        }
        _ => {}
    }
    if rng.random_bool(0.2) {
        faults.push((back + rng.random_range(0..6_000), Fault::RestoreSeeds(millis(rng, 10..3_000))));
    }
    faults
}

/// Generates at most `most` tag changes, deaths, departures and restarts of peers.
fn changes(rng: &mut ChaCha8Rng, swarm: &Swarm, during: Range<u64>, most: usize) -> Faults {
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(0..=most) {
        let at = rng.random_range(during.clone());
        let peer = rng.random_range(0..swarm.peers);
        let fault = match rng.random_range(0..6) {
            0 => Fault::Kill(Host::Peer(peer)),
            1 => Fault::Leave(peer),
            2 => Fault::Broadcast(peer),
            _ => Fault::SetTags(peer),
        };
        if matches!(fault, Fault::Kill(_) | Fault::Leave(_)) && rng.random_bool(0.7) {
            faults.push((at + rng.random_range(1..2_000), Fault::Start(Host::Peer(peer))));
        }
        faults.push((at, fault));
    }
    faults
}
