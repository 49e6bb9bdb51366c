//! Reads a connection, and measures the message that has begun to arrive.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::time::{Sleep, sleep};

use crate::base::limits::FRAME_TIME_MAX;
use crate::net::transport::meter::Meter;
use crate::net::transport::outbox::is_kernel_timeout;
use crate::net::transport::stream::ReadHalf;
use crate::wire::transfer::{Lag, PROGRESS_INTERVAL, Progress};

/// The result of one wait for input.
pub(super) enum Read {
    /// The buffer may have grown.
    More,
    Progress(Progress),
    TooSlow,
    Ended,
    /// The kernel has given up its retransmissions.
    TimedOut,
}

/// The measurement of the next message.
pub(super) struct Arrival {
    meter: Arc<Meter>,
    /// The meter's value at the last complete message or interval.
    counted: u64,
    lag: Lag,
    /// The end of the current interval. An idle connection has no timer.
    interval: Option<Pin<Box<Sleep>>>,
}

impl Arrival {
    pub(super) fn new(meter: Arc<Meter>) -> Self {
        Arrival { counted: meter.read(), meter, lag: Lag::new(FRAME_TIME_MAX), interval: None }
    }

    /// Starts again after a complete message.
    pub(super) fn restart(&mut self) {
        (self.counted, self.lag, self.interval) = (self.meter.read(), Lag::new(FRAME_TIME_MAX), None);
    }

    /// Waits for input, or for the end of an interval. `is_inside` is whether a part of a message is buffered.
    pub(super) async fn read(&mut self, from: &mut ReadHalf, buffer: &mut BytesMut, is_inside: bool) -> Read {
        let mut read = pin!(from.read_buf(buffer));
        poll_fn(|cx| {
            if let Poll::Ready(count) = read.as_mut().poll(cx) {
                return Poll::Ready(match count {
                    Ok(1..) => Read::More,
                    Err(error) if is_kernel_timeout(&error) => Read::TimedOut,
                    Ok(0) | Err(_) => Read::Ended,
                });
            }
            // Bytes that yield no input are an incomplete TLS record or TLS's own traffic, so no message need follow.
            let bytes = self.meter.read() - self.counted;
            if !is_inside && bytes == 0 {
                return Poll::Pending;
            }
            let interval = self.interval.get_or_insert_with(|| Box::pin(sleep(PROGRESS_INTERVAL)));
            interval.as_mut().poll(cx).map(|()| self.end_interval(bytes))
        })
        .await
    }

    fn end_interval(&mut self, bytes: u64) -> Read {
        self.counted += bytes;
        self.interval = None;
        match (self.lag.record_interval(bytes), bytes) {
            (false, _) => Read::TooSlow,
            (true, 0) => Read::More,
            (true, _) => Read::Progress(self.lag.progress(true)),
        }
    }
}
