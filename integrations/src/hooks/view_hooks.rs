//! The hooks that follow the view: `--hosts-file`, `--template`, `--on-event` and `--on-file-change`.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Backoff, Catalog, Epoch, View};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

use crate::cursor::Cursor;
use crate::files::managed_file::ManagedFile;
use crate::hooks::health::{Hook, HookHealth};
use crate::http::events::as_json;
use crate::known::KnownMembers;

/// The first pause before a failed file or command is retried. The pause doubles after each failure.
const RETRY_MIN: Duration = Duration::from_millis(250);

/// The longest pause before a retry.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// After this many failures in a row, the next change replaces the failed one with a whole view. A command that always
/// fails for one kind of change must not block all later changes, and must not miss the effect of that change.
const FAILURES_BEFORE_SKIP: u32 = 4;

/// How long the command for one change may take.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The interval at which the node looks for a changed template or a deleted file.
const POLL_DISK_EVERY: Duration = Duration::from_secs(1);

/// The content of the files.
#[derive(Clone, Debug)]
struct Written {
    known: KnownMembers,
    /// How often a file was written for another reason than a change of the view.
    rewrites: u64,
    /// How often a file was written for any reason.
    writes: u64,
}

/// The content of the files for which the command has run.
#[derive(Clone, Copy, Debug)]
struct Position {
    cursor: Cursor,
    rewrites: u64,
}

/// The files and the command that are updated or run when the view changes.
#[derive(Debug)]
pub(crate) struct ViewHooks {
    files: Vec<ManagedFile>,
    /// The `--on-event` command.
    command: Option<String>,
    /// The `--on-file-change` command.
    on_file_change: Option<String>,
}

impl ViewHooks {
    pub(crate) fn new(files: Vec<ManagedFile>, command: Option<String>) -> Self {
        ViewHooks { files, command, on_file_change: None }
    }

    pub(crate) fn with_file_command(self, on_file_change: Option<String>) -> Self {
        ViewHooks { on_file_change, ..self }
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
        let reloads = run_after_writes(self.on_file_change.take(), written.subscribe(), &health);
        let files = async {
            let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
            let mut polls = interval(POLL_DISK_EVERY);
            polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut rewrites, mut writes) = (0, 0);
            let mut is_disk_changed = false;
            loop {
                let latest = known.borrow_and_update().without_saved();
                let (is_written, has_new_text) = self.write(latest.view(), latest.catalog(), &health);
                rewrites += u64::from(is_disk_changed && has_new_text);
                writes += u64::from(has_new_text);
                written.send_replace(is_written.then_some(Written { known: latest, rewrites, writes }));
                if is_written {
                    backoff.reset();
                    is_disk_changed = false;
                }
                let retry = (!is_written).then(|| backoff.next_delay());
                tokio::select! {
                    changed = known.changed() => if changed.is_err() { return },
                    () = sleep(retry.unwrap_or_default()), if retry.is_some() => {}
                    () = self.disk_changed(&mut polls, &health), if !self.files.is_empty() => is_disk_changed = true,
                }
            }
        };
        tokio::select! {
            () = files => {}
            () = commands => {}
            () = reloads => {}
        }
    }

    /// Waits until a template has changed or a file was deleted.
    async fn disk_changed(&mut self, polls: &mut Interval, health: &HookHealth) {
        let mut is_changed = false;
        while !is_changed {
            polls.tick().await;
            for file in &mut self.files {
                is_changed |= file.poll_disk();
                health.record(&hook_of(file).reloading(), &file.check_template());
            }
        }
    }

    /// Writes `view` to the files. Returns whether all of them are up to date, and whether any has a new text.
    fn write(&mut self, view: &View, catalog: &Catalog, health: &HookHealth) -> (bool, bool) {
        let (mut is_written, mut has_new_text) = (true, false);
        // Until the node has a view, the files of an earlier process are more accurate than empty ones.
        if view.epoch == Epoch(0) {
            return (is_written, has_new_text);
        }
        for file in &mut self.files {
            let result = file.update(view, catalog).map(|is_new| has_new_text |= is_new);
            health.record(&hook_of(file), &result);
            is_written &= result.is_ok();
        }
        (is_written, has_new_text)
    }
}

fn hook_of(file: &ManagedFile) -> Hook {
    let (option, argument) = file.option();
    Hook::new(option, &argument)
}

/// Runs `command` after a file has got a new text, and retries it until it succeeds. One run covers all earlier writes.
async fn run_after_writes(
    command: Option<String>,
    mut written: watch::Receiver<Option<Written>>,
    health: &HookHealth,
) {
    let Some(command) = command else { return std::future::pending().await };
    let hook = Hook::new("--on-file-change", &command);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut done = 0;
    loop {
        let is_new = |written: &Option<Written>| written.as_ref().is_some_and(|it| it.writes > done);
        let summary = |written: &Written| (written.known.view().epoch, written.writes);
        let Ok(Some((epoch, writes))) = written.wait_for(is_new).await.map(|it| it.as_ref().map(summary))
        else {
            return;
        };
        let result = health.commands.run(&command, &json!({ "epoch": epoch.0 }), TIME_MAX).await;
        health.record(&hook, &result);
        if result.is_ok() {
            done = writes;
            backoff.reset();
        } else {
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Runs `command` for each change that the files contain, one at a time. Retries it until it succeeds.
async fn run_commands(
    command: Option<String>,
    mut written: watch::Receiver<Option<Written>>,
    health: &HookHealth,
) {
    let Some(command) = command else { return std::future::pending().await };
    let hook = Hook::new("--on-event", &command);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut failures = 0;
    let mut done: Option<Position> = None;
    while let Some((position, event)) = next_event(&mut written, done).await {
        let result = health.commands.run(&command, &event, TIME_MAX).await;
        health.record(&hook, &result);
        if result.is_ok() {
            done = Some(position);
        } else {
            failures += 1;
            if failures < FAILURES_BEFORE_SKIP {
                sleep(backoff.next_delay()).await;
                continue;
            }
            if timeout(backoff.next_delay(), next_event(&mut written, Some(position))).await.is_err() {
                continue;
            }
            tracing::warn!(
                "{}: skipping epoch {} after {failures} failures; the command gets the whole view instead",
                hook.name,
                position.cursor.epoch
            );
            done = None;
        }
        failures = 0;
        backoff.reset();
    }
}

/// Waits for the change after `done`, and returns its position and the JSON for the command's stdin.
///
/// If only a file has changed, the event is the whole view.
async fn next_event(
    written: &mut watch::Receiver<Option<Written>>,
    done: Option<Position>,
) -> Option<(Position, Value)> {
    let next = |written: &Option<Written>| {
        let Written { known, rewrites, .. } = written.as_ref()?;
        let is_rewritten = done.is_some_and(|done| done.rewrites != *rewrites);
        let change = known.next_update(done.map(|done| done.cursor));
        let (cursor, change) = change.or_else(|| known.next_update(None).filter(|_| is_rewritten))?;
        Some((Position { cursor, rewrites: *rewrites }, change))
    };
    let (position, change) = next(&*written.wait_for(|written| next(written).is_some()).await.ok()?)?;
    let (name, mut event) = as_json(&change);
    event["event"] = name.into();
    Some((position, event))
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
    fn start_hooks(
        directory: &std::path::Path,
        command: &str,
    ) -> (watch::Sender<KnownMembers>, Arc<HookHealth>) {
        let hooks = ViewHooks::new(Vec::new(), Some(format!("cd {} && {command}", directory.display())));
        let known = watch::Sender::new(KnownMembers::default());
        let health = Arc::<HookHealth>::default();
        known.send_modify(|known| known.reset(View::new(Epoch(4), []), Arc::default()));
        tokio::spawn(hooks.follow(known.subscribe(), Arc::clone(&health)));
        (known, health)
    }

    fn is_failing(health: &HookHealth) -> bool {
        health.metrics()[0] != HookHealth::default().metrics()[0]
    }

    #[tokio::test]
    async fn failed_command_is_reported_and_retried() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (_known, health) = start_hooks(temp_dir.path(), "test -e repaired && cat > event");
        wait_until(|| is_failing(&health)).await;
        std::fs::write(temp_dir.path().join("repaired"), "").unwrap();
        wait_until(|| !is_failing(&health)).await;
        let event = std::fs::read_to_string(temp_dir.path().join("event")).unwrap();
        assert!(event.contains(r#""epoch":4"#), "{event}");
    }

    #[tokio::test]
    async fn whole_view_replaces_a_failing_change() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (known, health) = start_hooks(temp_dir.path(), r#"tee -a events | grep -qv '"epoch":5'"#);
        let events = || std::fs::read_to_string(temp_dir.path().join("events")).unwrap_or_default();
        wait_until(|| events().contains(r#""epoch":4"#)).await;
        let id = MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(3) };
        for epoch in [Epoch(5), Epoch(6)] {
            known.send_modify(|known| {
                known.apply(epoch, &[Change { epoch, event: Event::Left(id) }], Arc::default());
            });
        }
        wait_until(|| events().contains(r#""epoch":6"#) && !is_failing(&health)).await;
        assert_eq!(events().matches(r#""epoch":5"#).count(), FAILURES_BEFORE_SKIP as usize);
        let last: Value = serde_json::from_str(events().lines().last().unwrap()).unwrap();
        assert_eq!((&last["event"], &last["epoch"]), (&json!("view"), &json!(6)));
    }

    /// If the command ran first, a proxy would reload the old file and keep it until the next change.
    #[tokio::test]
    async fn command_waits_for_failed_file_write() {
        let temp_dir = tempfile::tempdir().unwrap();
        let directory = temp_dir.path().join("later");
        let read = temp_dir.path().join("read");
        let command = format!("cat {}/hosts > {}", directory.display(), read.display());
        let hooks = ViewHooks::new(vec![ManagedFile::hosts(directory.join("hosts"))], Some(command));
        let known = watch::Sender::new(KnownMembers::default());
        let following = hooks.follow(known.subscribe(), Arc::default());
        known.send_modify(|known| known.reset(View::new(Epoch(4), []), Arc::default()));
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
