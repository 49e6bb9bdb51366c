//! The hooks that follow the view: `--hosts-file`, `--template` and `--on-event`.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Backoff, Epoch, View};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cursor::Bookmark;
use crate::files::managed_file::KeptFile;
use crate::hooks::command::{Running, start};
use crate::hooks::health::HookHealth;
use crate::http::events::as_json;
use crate::known::KnownMembers;

/// The first and the longest pause before a failed file or command is retried. The pause doubles.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));

/// After this many failures in a row, a newer change takes the place of the failed one. A command that always fails
/// for one kind of change must not block all later changes.
const FAILURES_BEFORE_SKIP: u32 = 4;

/// How long the command for one change may take.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The files and the command that are updated or run when the view changes.
#[derive(Debug)]
pub(crate) struct Keeper {
    files: Vec<KeptFile>,
    /// The `--on-event` command.
    command: Option<String>,
}

impl Keeper {
    pub(crate) fn new(files: Vec<KeptFile>, command: Option<String>) -> Self {
        Keeper { files, command }
    }

    /// Whether no file and no command is configured.
    pub(crate) fn is_idle(&self) -> bool {
        self.files.is_empty() && self.command.is_none()
    }

    /// Updates the files and runs the command, until the sender of `known` is dropped.
    ///
    /// The command runs only after the files contain its change, so that it can make a proxy reload them. While a file
    /// cannot be written, the command waits.
    pub(crate) async fn follow(mut self, mut known: watch::Receiver<KnownMembers>, health: Arc<HookHealth>) {
        // The command reads from here, so it is never given a change that the files lack. `None` while a file fails.
        let written = watch::Sender::new(None);
        let commands = run_commands(self.command.take(), written.subscribe(), &health);
        let files = async {
            let mut backoff = Backoff::new(RETRY_AFTER.0, RETRY_AFTER.1);
            loop {
                let latest = known.borrow_and_update().clone();
                let is_written = self.write(latest.view(), &health);
                written.send_replace(is_written.then_some(latest));
                let changed = if is_written {
                    backoff.reset();
                    known.changed().await
                } else {
                    timeout(backoff.pause(), known.changed()).await.unwrap_or(Ok(()))
                };
                if changed.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = files => {}
            () = commands => {}
        }
    }

    /// Writes `view` to the files. Returns whether all of them are up to date.
    fn write(&mut self, view: &View, health: &HookHealth) -> bool {
        // Until the node has a view, the files of an earlier process are more accurate than empty ones.
        if view.epoch == Epoch(0) {
            return true;
        }
        let mut is_written = true;
        for file in &mut self.files {
            let result = file.update(view);
            health.record(&file.option(), &result);
            is_written &= result.is_ok();
        }
        is_written
    }
}

/// Runs `command` for each change that the files contain, one at a time. Retries it until it succeeds.
async fn run_commands(
    command: Option<String>,
    mut written: watch::Receiver<Option<KnownMembers>>,
    health: &HookHealth,
) {
    let Some(command) = command else { return std::future::pending().await };
    let hook = format!("--on-event {command}");
    let mut backoff = Backoff::new(RETRY_AFTER.0, RETRY_AFTER.1);
    let mut failures = 0;
    let mut done: Option<Bookmark> = None;
    while let Some((bookmark, event)) = next_event(&mut written, done).await {
        let result = run(&command, &event).await;
        health.record(&hook, &result);
        if result.is_ok() {
            done = Some(bookmark);
            failures = 0;
            backoff.reset();
            continue;
        }
        failures += 1;
        if failures < FAILURES_BEFORE_SKIP {
            sleep(backoff.pause()).await;
        } else if timeout(backoff.pause(), next_event(&mut written, Some(bookmark))).await.is_ok() {
            tracing::warn!("{hook}: skipping epoch {} after {failures} failures", bookmark.epoch);
            done = Some(bookmark);
            failures = 0;
            backoff.reset();
        }
    }
}

/// Waits for the change after `done`, and returns it as the command reads it.
async fn next_event(
    written: &mut watch::Receiver<Option<KnownMembers>>,
    done: Option<Bookmark>,
) -> Option<(Bookmark, Value)> {
    let next = |known: &Option<KnownMembers>| known.as_ref()?.after(done);
    let (bookmark, change) = next(&*written.wait_for(|known| next(known).is_some()).await.ok()?)?;
    let (name, mut event) = as_json(&change);
    event["event"] = name.into();
    Some((bookmark, event))
}

async fn run(command: &str, event: &Value) -> Result<(), String> {
    let running: Running =
        start(command, event, TIME_MAX).map_err(|error| format!("cannot start sh: {error}"))?;
    running.await
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Change, Event, Incarnation, MemberId};

    use super::*;

    async fn wait_until(condition: impl Fn() -> bool) {
        let holds = async {
            while !condition() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), holds).await.unwrap();
    }

    /// Starts view hooks that run `command` in `directory`, with a view at epoch 4.
    fn start_keeper(
        directory: &std::path::Path,
        command: &str,
    ) -> (watch::Sender<KnownMembers>, Arc<HookHealth>) {
        let keeper = Keeper::new(Vec::new(), Some(format!("cd {} && {command}", directory.display())));
        let known = watch::Sender::new(KnownMembers::default());
        let health = Arc::<HookHealth>::default();
        known.send_modify(|known| known.begin(View::new(Epoch(4), [])));
        tokio::spawn(keeper.follow(known.subscribe(), Arc::clone(&health)));
        (known, health)
    }

    fn is_failing(health: &HookHealth) -> bool {
        health.metrics()[0] != HookHealth::default().metrics()[0]
    }

    #[tokio::test]
    async fn failed_command_is_retried_and_reported_until_it_succeeds() {
        let place = tempfile::tempdir().unwrap();
        let (_known, health) = start_keeper(place.path(), "test -e repaired && cat > event");
        wait_until(|| is_failing(&health)).await;
        std::fs::write(place.path().join("repaired"), "").unwrap();
        wait_until(|| !is_failing(&health)).await;
        let event = std::fs::read_to_string(place.path().join("event")).unwrap();
        assert!(event.contains(r#""epoch":4"#), "{event}");
    }

    #[tokio::test]
    async fn change_that_always_fails_does_not_block_later_ones() {
        let place = tempfile::tempdir().unwrap();
        let (known, health) = start_keeper(place.path(), r#"tee -a events | grep -qv '"epoch":5'"#);
        let events = || std::fs::read_to_string(place.path().join("events")).unwrap_or_default();
        wait_until(|| events().contains(r#""epoch":4"#)).await;
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(3) };
        for epoch in [Epoch(5), Epoch(6)] {
            known.send_modify(|known| known.change(epoch, &[Change { epoch, event: Event::Left(id) }]));
        }
        wait_until(|| events().contains(r#""epoch":6"#) && !is_failing(&health)).await;
        assert_eq!(events().matches(r#""epoch":5"#).count(), FAILURES_BEFORE_SKIP as usize);
    }

    /// If the command ran first, a proxy would reload the old file and keep it until the next change.
    #[tokio::test]
    async fn a_file_that_cannot_be_written_is_tried_again_and_the_command_waits_for_it() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("later");
        let read = place.path().join("read");
        let command = format!("cat {}/hosts > {}", directory.display(), read.display());
        let keeper = Keeper::new(vec![KeptFile::of_hosts(directory.join("hosts"))], Some(command));
        let known = watch::Sender::new(KnownMembers::default());
        let following = keeper.follow(known.subscribe(), Arc::default());
        known.send_modify(|known| known.begin(View::new(Epoch(4), [])));
        tokio::spawn(following);
        // Let the hook run and fail to write the file.
        tokio::task::yield_now().await;
        std::fs::create_dir(&directory).unwrap();
        let has_read = async {
            while !std::fs::read_to_string(&read).is_ok_and(|text| text.starts_with("# The members")) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), has_read).await.unwrap();
    }
}
