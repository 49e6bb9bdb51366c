//! Delays the end of a leadership or a candidacy whose handle the application has merely dropped.
//!
//! A `main` function that returns an error drops that handle, and then the member. If the seeds committed the resignation
//! in between, they would take the failure for an end on purpose. With the delay, they see the death of a candidate.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

/// The delay (a guess). It covers the shutdown of the application's runtime, whose tasks can keep the member running.
const DELAY: Duration = Duration::from_millis(50);

/// The IDs of the dropped handles. The owner ends them early if the application goes on to start another, or to leave.
#[derive(Debug)]
pub(super) struct Dropped<Id> {
    /// Each has its own delay.
    ids: VecDeque<(Id, Pin<Box<Sleep>>)>,
}

impl<Id> Dropped<Id> {
    pub(super) fn new() -> Self {
        Dropped { ids: VecDeque::new() }
    }

    pub(super) fn push(&mut self, id: Id) {
        self.ids.push_back((id, Box::pin(sleep(DELAY))));
    }

    /// Takes the oldest ID without waiting for the delay.
    pub(super) fn pop(&mut self) -> Option<Id> {
        self.ids.pop_front().map(|(id, _)| id)
    }

    /// Waits for the delay of the oldest ID, and takes it. Returns `None` at once if there is none.
    pub(super) async fn next(&mut self) -> Option<Id> {
        self.ids.front_mut()?.1.as_mut().await;
        self.pop()
    }
}
