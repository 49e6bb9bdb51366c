//! A reader of broadcasts, as text or as bytes.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use pyo3::prelude::*;

use crate::fork::Owned;
use crate::operation::Operation;
use crate::stream::Shared;

#[derive(IntoPyObject)]
enum Content {
    Text(String),
    Bytes(Vec<u8>),
}

#[derive(IntoPyObject)]
enum Item {
    /// The fields `origin`, `content`, `sequence`, `incarnation` and `missed`.
    Message(String, Content, u64, u64, u64),
    /// The count of a notice.
    Missed(u64),
}

struct Inbox {
    messages: coterie::Messages,
    is_binary: bool,
    /// The losses that no item has reported yet.
    missed: u64,
}

impl Inbox {
    fn poll(&mut self, cx: &mut Context<'_>, with_notices: bool) -> Poll<Option<Item>> {
        loop {
            if with_notices && self.missed > 0 {
                return Poll::Ready(Some(Item::Missed(std::mem::take(&mut self.missed))));
            }
            // The stream, not this future, keeps the waker.
            let message = match ready!(pin!(self.messages.next_or_missed()).poll(cx)) {
                Some(Ok(message)) => message,
                Some(Err(missed)) => {
                    self.missed = self.missed.saturating_add(missed.count.max(1));
                    continue;
                }
                None => return Poll::Ready(None),
            };
            let content = if self.is_binary {
                Content::Bytes(message.content.into())
            } else if let Ok(text) = String::from_utf8(message.content.into()) {
                Content::Text(text)
            } else {
                self.missed = self.missed.saturating_add(1);
                continue;
            };
            let (origin, missed) = (message.origin, std::mem::take(&mut self.missed));
            let address = origin.address.to_string();
            return Poll::Ready(Some(Item::Message(
                address,
                content,
                message.sequence,
                origin.incarnation.0,
                missed,
            )));
        }
    }
}

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Messages(Owned<Arc<Shared<Inbox>>>);

impl Messages {
    pub(crate) fn new(messages: coterie::Messages, is_binary: bool) -> Self {
        Messages(Shared::new(Inbox { messages, is_binary, missed: 0 }))
    }
}

#[pymethods]
impl Messages {
    fn next(&self, with_notices: bool) -> PyResult<Operation> {
        let inbox = Arc::clone(self.0.get()?);
        Ok(Operation::new(async move { Ok(inbox.next(|inbox, cx| inbox.poll(cx, with_notices)).await) }))
    }

    fn close(&self) {
        self.0.get().iter().for_each(|inbox| inbox.close());
    }
}
