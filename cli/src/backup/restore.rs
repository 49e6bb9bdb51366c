//! `coterie backup restore`: creates the data directory of a successor cluster's only seed.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coterie_common::base::clock::wall;
use coterie_common::base::limits::FIRST_EPOCH_MAX;
use coterie_common::identity::seed_list::{canonical, parse_port, split_host_port};
use coterie_common::net::Failure;
use coterie_common::net::key_file::key_file_of;
use coterie_common::wire::message::SeedRecord;
use coterie_common::{PublicKey, Timestamp};
use coterie_seed::core::Registry;
use coterie_seed::core::registry::{restored_from, successor_index};
use coterie_seed::raft::Store;

use super::file::Backup;
use super::running::check_stopped;
use crate::seed_client::print;
use crate::tokens::advice::after_restore;

/// The options of `coterie backup restore`.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// The backup file, or - for stdin
    file: PathBuf,
    /// Address of the seed that will run on the directory, as in the seed list
    #[arg(long, value_name = "IP:PORT", value_parser = canonical, help_heading = "Recovery")]
    address: String,
    /// Start the epochs above this number too
    ///
    /// By default they start at the present time, in microseconds since 1970. Use this option if the former cluster
    /// may have had higher epochs, or if this host's clock is wrong.
    #[arg(
        long,
        value_name = "EPOCH",
        value_parser = clap::value_parser!(u64).range(..=FIRST_EPOCH_MAX),
        help_heading = "Recovery"
    )]
    epoch_above: Option<u64>,
    /// The data directory to create; it must be missing or empty
    ///
    /// {ip} and {port} expand to the parts of --address.
    #[arg(
        long,
        value_name = "DIR",
        default_value = "data/seed_{ip}_{port}",
        env = "COTERIE_DATA_DIR",
        help_heading = "Storage"
    )]
    data_dir: String,
    /// Public key of the seed, in a secure cluster [default: the key that the backup records for --address]
    #[arg(long, help_heading = "Security")]
    key: Option<PublicKey>,
}

impl RestoreArgs {
    pub(super) async fn execute(self) -> Result<(), Failure> {
        let Backup { origin, registry } = Backup::read(&self.file)?;
        let now = wall();
        let epoch = first_epoch(registry.applied(), origin.saved_at, now, self.epoch_above)?;
        let key = self.seed_key(&registry)?;
        let (host, port) = split_host_port(&self.address).map_err(Failure::usage)?;
        // A data directory's name expands like a key file's.
        let data = key_file_of(&self.data_dir, host, parse_port(port).map_err(Failure::usage)?);
        check_stopped(&registry).await?;
        // The directory ID 0 is reserved for "no directory".
        let directory_id = Some(rand::random::<u64>() | 1);
        let seed = SeedRecord { address: self.address.clone(), directory_id, key };
        let invalid_tokens = key.map_or_default(|key| after_restore(registry.tokens(), key, now));
        let registry = restored_from(registry, seed, epoch, now);
        let cluster = Store::create_restored(&data, &registry)
            .map_err(|error| Failure::running(format!("data directory {}: {error}", data.display())))?;
        let stale = if origin.is_stale { "stale " } else { "" };
        print(&format!("restored the {stale}backup of {} into {}", origin.saved_at, data.display()))?;
        print(&format!("cluster {}, epoch {epoch}", cluster.to_hex()))?;
        if registry.is_secure() {
            print("revocations made after the backup are lost; repeat them")?;
        }
        for line in invalid_tokens {
            print(&line)?;
        }
        print(&format!(
            "the seed admits no member for {:?} after it starts",
            registry.longest_lease(Duration::ZERO)
        ))?;
        print("keep every seed of the former cluster stopped until you have emptied its data directory")?;
        print(&format!(
            "start seed {}, then add the other seeds with `coterie seed-add`; each needs an empty data directory",
            self.address
        ))
        .map(drop)
    }

    /// Returns the key to record for the restored seed.
    fn seed_key(&self, backup: &Registry) -> Result<Option<PublicKey>, Failure> {
        let recorded = backup.seed_at(&self.address).and_then(|id| backup.seeds().get(&id)?.key);
        match (backup.is_secure(), self.key.or(recorded)) {
            (true, None) => Err(Failure::usage(format!(
                "the cluster is secure, and the backup has no key for {}; check --address, or pass --key",
                self.address
            ))),
            (false, Some(_)) => Err(Failure::usage("--key: the backup is of an insecure cluster")),
            (_, key) => Ok(key),
        }
    }
}

/// How far a backup's epochs may be ahead of its time, in microseconds. It allows for clock skew and for the gap that
/// each recovery adds.
const AHEAD_MICROS_MAX: u64 = 5_000_000;

/// Returns the first epoch of a cluster that is restored at `now` from a backup with entries up to `applied`.
///
/// The result grows by one per microsecond, which is far faster than any log grows. It therefore exceeds the epochs of
/// the former cluster, and those of every earlier restore. If the backup is ahead of the clock, the restore of another
/// backup may have gone higher, so the operator must give `above`.
fn first_epoch(
    applied: u64,
    saved_at: Timestamp,
    now: Timestamp,
    above: Option<u64>,
) -> Result<u64, Failure> {
    if now < saved_at && above.is_none() {
        return Err(Failure::running(format!(
            "the backup was saved at {saved_at}, but this host's clock shows {now}; correct the clock, or pass \
             --epoch-above with a number above every epoch in use"
        )));
    }
    if applied > saved_at.as_micros().saturating_add(AHEAD_MICROS_MAX) && above.is_none() {
        return Err(Failure::running(format!(
            "the backup's epochs are ahead of the clock (at {applied}), so the clock cannot show which epochs were \
             issued since; pass --epoch-above with a number above every epoch in use"
        )));
    }
    let age = now.as_micros().saturating_sub(saved_at.as_micros());
    let known = applied.max(above.unwrap_or(0));
    let epoch = successor_index(known.saturating_add(age), now);
    let needed = epoch.max(now.as_micros());
    if needed > FIRST_EPOCH_MAX {
        return Err(Failure::running(format!(
            "the first epoch would be {needed}, which exceeds the limit of {FIRST_EPOCH_MAX}; check the clock and \
             --epoch-above"
        )));
    }
    Ok(epoch)
}

#[cfg(test)]
mod tests {
    use coterie_common::base::limits::SUCCESSOR_INDEX_GAP;

    use super::*;

    const SAVED: u64 = 1_800_000_000_000_000;

    fn epoch(applied: u64, now: u64, above: Option<u64>) -> Result<u64, String> {
        let [saved_at, now] = [SAVED, now].map(Timestamp::from_micros);
        first_epoch(applied, saved_at, now, above).map_err(|failure| failure.to_string())
    }

    #[test]
    fn first_epoch_grows_with_the_clock() {
        assert_eq!(epoch(9, SAVED + 5, None), Ok(SAVED + 5));
        for (applied, above) in [(9, None), (9, Some(7)), (2 * SAVED, Some(0)), (9, Some(2 * SAVED))] {
            let [first, second] = [5, 6_000_005].map(|age| epoch(applied, SAVED + age, above).unwrap());
            assert!(first > applied && Some(first) > above, "{first}");
            assert_eq!(second - first, 6_000_000);
        }
    }

    /// Otherwise the older of two such backups would get the higher epoch.
    #[test]
    fn backup_ahead_of_the_clock_needs_an_explicit_epoch() {
        assert!(epoch(SAVED + AHEAD_MICROS_MAX, SAVED, None).is_ok());
        assert!(epoch(SAVED + AHEAD_MICROS_MAX + 1, SAVED, None).unwrap_err().contains("--epoch-above"));
    }

    #[test]
    fn early_clock_needs_an_explicit_epoch() {
        assert!(epoch(9, 5, None).unwrap_err().contains("correct the clock"));
        assert_eq!(epoch(9, 5, Some(70)), Ok(70 + SUCCESSOR_INDEX_GAP));
    }

    #[test]
    fn first_epoch_stays_exact_in_json() {
        const { assert!(FIRST_EPOCH_MAX < 1 << 53) };
        let highest = FIRST_EPOCH_MAX - SUCCESSOR_INDEX_GAP;
        assert_eq!(epoch(9, SAVED, Some(highest)), Ok(FIRST_EPOCH_MAX));
        for result in
            [epoch(9, SAVED, Some(highest + 1)), epoch(u64::MAX, SAVED, Some(0)), epoch(9, u64::MAX, None)]
        {
            assert!(result.unwrap_err().contains("exceeds the limit"));
        }
    }
}
