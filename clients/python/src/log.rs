//! Queues the crate's `tracing` records for Python's `logging`. A full queue drops records, so a slow logger stalls no member.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coterie_peer::tokio_shell::EVENT_TARGET;
use futures_util::stream::poll_fn;
use pyo3::prelude::*;
use tokio::sync::mpsc;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::lock;
use crate::stream::Reader;

/// The number of records that wait for Python.
const QUEUED_RECORDS_MAX: usize = 1_024;

// The levels of `logging`.
const ERROR: u8 = 40;
const WARNING: u8 = 30;
const INFO: u8 = 20;

/// The module that reports an accepted witness at the level `DEBUG`.
const WITNESS_TARGET: &str = "coterie_peer::tokio_shell::witnessed";

struct Queue {
    records: mpsc::Sender<(u8, String)>,
    dropped: Arc<AtomicU64>,
}

/// The queue of this process, while Python reads it.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// Starts to queue records. Each item has the level and text of some, and the number that were dropped since the last item.
#[pyfunction]
pub(crate) fn open_log() -> Reader {
    let ((records, mut queued), dropped) = (mpsc::channel(QUEUED_RECORDS_MAX), Arc::<AtomicU64>::default());
    *lock(&QUEUE) = Some(Queue { records, dropped: Arc::clone(&dropped) });
    Reader::new(poll_fn(move |cx| {
        let mut records = Vec::new();
        let taken = queued.poll_recv_many(cx, &mut records, QUEUED_RECORDS_MAX);
        taken.map(|count| (count > 0).then(|| (records, dropped.swap(0, Ordering::Relaxed))))
    }))
}

/// Ends the reader of [`open_log`] after the queued records.
#[pyfunction]
pub(crate) fn close_log() {
    *lock(&QUEUE) = None;
}

/// The lock of the queue, for a fork.
#[cfg(unix)]
pub(crate) struct LockedLog(std::sync::MutexGuard<'static, Option<Queue>>);

#[cfg(unix)]
impl LockedLog {
    pub(crate) fn take() -> Self {
        LockedLog(lock(&QUEUE))
    }

    /// Forgets the parent's queue. Dropping it would wake the parent's reader.
    pub(crate) fn release_in_child(mut self) {
        std::mem::forget(self.0.take());
    }
}

/// Subscribes to the records. Other extension modules have their own copies of `tracing`, so they are not affected.
pub(crate) fn install() {
    // This fails only if the module is initialized again.
    let _ = tracing::subscriber::set_global_default(Forwarder);
}

/// Returns the level at which the program learns of a peer's event, if it does.
fn level_of_event(event: &str) -> Option<u8> {
    match event {
        "DECLARED_DEAD" | "EPOCHS_RESET" | "CLUSTER_CHANGED" | "GOSSIP_MISSED" | "LEADER_FAILING"
        | "CANDIDACY_FAILING" | "SHARD_FAILING" => Some(WARNING),
        "JOINED" | "SEEDS" | "TOKEN_RENEWED" | "ACTIVE" | "INACTIVE" | "LEADING" | "LEADERSHIP_ENDED"
        | "SHARDS_GRANTED" | "SHARDS_RELEASING" | "SHARDS_LOST" => Some(INFO),
        _ => None,
    }
}

struct Record {
    level: Option<u8>,
    text: String,
}

impl Visit for Record {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "event" {
            self.level = level_of_event(value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.text = format!("{value:?}");
        }
    }
}

struct Forwarder;

impl Subscriber for Forwarder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        let is_problem = *metadata.level() <= Level::WARN && target.starts_with("coterie");
        metadata.is_event() && (is_problem || target == EVENT_TARGET || target.starts_with(WITNESS_TARGET))
    }

    fn event(&self, event: &Event<'_>) {
        let level = match *event.metadata().level() {
            Level::ERROR => ERROR,
            Level::WARN => WARNING,
            _ => INFO,
        };
        let mut record = Record { level: Some(level), text: String::new() };
        event.record(&mut record);
        if let Some(level) = record.level
            && let Some(queue) = &*lock(&QUEUE)
            && queue.records.try_send((level, record.text)).is_err()
        {
            queue.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    // No span is enabled.

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
