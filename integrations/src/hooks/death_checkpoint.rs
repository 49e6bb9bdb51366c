//! The position up to which `--on-death` has handled all deaths, and the files that keep it.
//!
//! Rolled-back seeds reuse epochs, so an epoch alone does not identify a position. The time at which the leader
//! made the epoch does. It is kept in a second file, `FILE.time`, so that earlier releases can still read `FILE`.

use std::path::{Path, PathBuf};

use coterie_common::net::departures::Departures;
use coterie_common::net::platform::{Readers, read_text, replace_file};
use coterie_common::state::rollback::went_back;
use coterie_common::wire::message::ClusterId;
use coterie_common::{Epoch, Timestamp};

/// A position in a cluster's history. `--on-death` has handled all deaths up to and including `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) cluster: ClusterId,
    pub(crate) epoch: Epoch,
    /// When the leader made that epoch, if known.
    made_at: Option<Timestamp>,
}

impl Checkpoint {
    /// Returns the position of `epoch` in the seeds' history `record`.
    pub(crate) fn at(record: &Departures, epoch: Epoch) -> Self {
        let made_at = record.past.iter().find(|past| past.epoch == epoch).and_then(|past| past.at);
        Checkpoint { cluster: record.cluster, epoch, made_at }
    }

    /// Whether `record` reaches this position and agrees with it, as far as the seeds remember.
    pub(crate) fn is_in(&self, record: &Departures) -> bool {
        let is_remembered = record.past.iter().any(|past| past.at.is_some() && past.epoch <= self.epoch);
        let is_same = self.made_at.is_none() || !is_remembered || Checkpoint::at(record, self.epoch) == *self;
        !went_back(self.epoch, record.epoch()) && is_same
    }

    /// The last epoch that the restored history in `record` shares with this position's, if the time is known.
    pub(crate) fn fork_in(&self, record: &Departures) -> Option<Epoch> {
        let made_at = self.made_at?;
        let shared =
            record.past.iter().take_while(|past| past.epoch <= self.epoch && past.at <= Some(made_at));
        Some(shared.last().map_or(Epoch(0), |past| past.epoch))
    }

    /// Reads the checkpoint. A missing or empty file means that there is none. A file that cannot be read is an error.
    pub(crate) fn read(file: &Path) -> Result<Option<Self>, String> {
        let text = match read_text(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| error.to_string())?,
        };
        // A file must exist before it can be bind-mounted or given an owner.
        if text.trim().is_empty() {
            return Ok(None);
        }
        let (cluster, epoch) = parse(&text)
            .ok_or("not a checkpoint file; check the path, or delete the file to skip all earlier deaths")?;
        // The second file repeats the position. It is ignored if an earlier release or a crash left it out of date.
        let timed = read_text(&time_file(file)).unwrap_or_default();
        let made_at =
            parse_timed(&timed).filter(|(position, _)| *position == (cluster, epoch)).map(|(_, at)| at);
        Ok(Some(Checkpoint { cluster, epoch, made_at }))
    }

    /// Replaces both files.
    pub(crate) fn write(&self, file: &Path) -> Result<(), String> {
        let write = |file: &Path, text: &str| {
            replace_file(file, text.as_bytes(), Readers::Owner)
                .map_err(|error| format!("cannot write {}: {error}", file.display()))
        };
        let position = format!("{:032x} {}", u128::from_be_bytes(self.cluster.0), self.epoch);
        let timed = self.made_at.map_or_else(String::new, |at| format!("{position} {}\n", at.as_micros()));
        // The user has not named the second file, so it may be another program's.
        let is_own = |text: String| text.trim().is_empty() || parse_timed(&text).is_some();
        let is_foreign = time_file(file).is_file() && !read_text(&time_file(file)).is_ok_and(is_own);
        if is_foreign {
            tracing::warn!(
                "--on-death-file: will not overwrite {}, because Coterie did not write it; a restore of the seeds may \
                 go unnoticed",
                time_file(file).display()
            );
        } else {
            write(&time_file(file), &timed)?;
        }
        write(file, &format!("{position}\n"))
    }
}

fn time_file(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".time");
    name.into()
}

fn parse(text: &str) -> Option<(ClusterId, Epoch)> {
    let (cluster, epoch) = text.trim().split_once(' ')?;
    Some((ClusterId(u128::from_str_radix(cluster, 16).ok()?.to_be_bytes()), Epoch(epoch.parse().ok()?)))
}

/// Parses the second file into a position and its time.
pub(crate) fn parse_timed(text: &str) -> Option<((ClusterId, Epoch), Timestamp)> {
    let (position, micros) = text.trim().rsplit_once(' ')?;
    Some((parse(position)?, Timestamp::from_micros(micros.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use coterie_common::Past;

    use super::*;

    #[test]
    fn foreign_file_with_the_name_of_the_time_file_stays() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("fence");
        std::fs::write(time_file(&file), "real 0m1.2s\n").unwrap();
        Checkpoint::at(&record(&[(7, 70)]), Epoch(7)).write(&file).unwrap();
        assert_eq!(Checkpoint::read(&file).unwrap().map(|it| (it.epoch, it.made_at)), Some((Epoch(7), None)));
        assert_eq!(read_text(&time_file(&file)).unwrap(), "real 0m1.2s\n");
    }

    /// A record of epochs, each with the time at which it was made.
    fn record(epochs: &[(u64, u64)]) -> Departures {
        let past = |(epoch, at): &(u64, u64)| Past {
            epoch: Epoch(*epoch),
            at: Some(Timestamp::from_micros(*at)),
            ended: Vec::new(),
        };
        Departures { cluster: ClusterId([1; 16]), past: epochs.iter().map(past).collect() }
    }

    #[test]
    fn restore_is_detected_despite_reused_epoch() {
        let checkpoint = Checkpoint::at(&record(&[(3, 30), (4, 40), (6, 60)]), Epoch(6));
        assert!(checkpoint.is_in(&record(&[(3, 30), (4, 40), (6, 60), (7, 70)])));
        assert!(checkpoint.is_in(&record(&[(8, 80)])), "the seeds have forgotten the epoch");
        for restored in
            [&[(3, 30), (4, 40)][..], &[(3, 30), (4, 40), (5, 90), (6, 91)], &[(3, 30), (4, 40), (7, 90)]]
        {
            assert!(!checkpoint.is_in(&record(restored)), "{restored:?}");
            assert_eq!(checkpoint.fork_in(&record(restored)), Some(Epoch(4)));
        }
    }

    #[test]
    fn empty_file_and_file_saved_on_windows_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(Checkpoint::read(file.path()), Ok(None));
        let text = format!("\u{feff}{} 6\r\n", "01".repeat(16));
        for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(Checkpoint::read(file.path()).unwrap().unwrap().epoch, Epoch(6));
        }
    }

    #[cfg(unix)]
    #[test]
    fn readable_checkpoint_becomes_private() {
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("done");
        std::fs::write(&file, "").unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
        Checkpoint::at(&record(&[(6, 60)]), Epoch(6)).write(&file).unwrap();
        for file in [time_file(&file), file] {
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn checkpoint_file_keeps_the_released_format() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("done");
        assert_eq!(Checkpoint::read(&file), Ok(None));
        let checkpoint = Checkpoint::at(&record(&[(6, 60)]), Epoch(6));
        checkpoint.write(&file).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{} 6\n", "01".repeat(16)));
        assert_eq!(std::fs::read_to_string(time_file(&file)).unwrap(), format!("{} 6 60\n", "01".repeat(16)));
        assert_eq!(Checkpoint::read(&file), Ok(Some(checkpoint)));
        // An earlier release advances the first file only.
        std::fs::write(&file, format!("{} 9\n", "01".repeat(16))).unwrap();
        assert_eq!(
            Checkpoint::read(&file),
            Ok(Some(Checkpoint { epoch: Epoch(9), made_at: None, ..checkpoint }))
        );
    }
}
