//! Replication to one follower: openraft's batches, split into pieces and sent through a pipeline.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::base::limits::APPEND_BYTES_MAX;
use futures_util::stream::Fuse;
use futures_util::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};

use super::pipeline::{PIECE_BYTES, Pipeline};
use super::{Client, unexpected};
use crate::raft::encoding::rpc::{Append, Request};
use crate::raft::links::ROUND_TRIP_STEP;
use crate::raft::{LogId, Types};

/// The time that a follower has to write one piece. It covers a very busy disk.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The entry before a piece, and the piece's last entry.
type Bounds = (Option<LogId>, Option<LogId>);

type Outcome = Result<AppendResult<Types>, RPCError<Types>>;

/// One of openraft's replication streams. It ends with its input, or after the first piece that is not accepted whole.
pub(super) struct Appends<'a, S> {
    client: &'a Client,
    batches: Fuse<S>,
    /// The pieces of the current batch that are not sent yet.
    unsent: VecDeque<Append>,
    /// The label also says whether the piece was sent before the previous one was acknowledged.
    pipeline: Pipeline<'a, (Bounds, bool)>,
    /// The last entry of the first batch. If that batch is a probe, openraft records only the first answer to it.
    first_batch_end: Option<LogId>,
    has_begun: bool,
    has_ended: bool,
}

impl<'a, S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Appends<'a, S> {
    pub(super) fn new(client: &'a Client, batches: S) -> Self {
        Appends {
            client,
            batches: batches.fuse(),
            unsent: VecDeque::new(),
            pipeline: Pipeline::new(&client.links, client.to, APPEND_BYTES_MAX, APPEND_TIMEOUT),
            first_batch_end: None,
            has_begun: false,
            has_ended: false,
        }
    }

    /// Sends what the pipeline allows, and returns the follower's next answer.
    pub(super) async fn next_outcome(&mut self) -> Option<Outcome> {
        if self.has_ended {
            return None;
        }
        if !std::mem::replace(&mut self.has_begun, true) {
            self.unsent = Append::from(self.batches.next().await?).split(PIECE_BYTES);
            if self.unsent.len() > 1 || self.unsent.iter().any(|piece| piece.bytes() > PIECE_BYTES) {
                self.first_batch_end = self.unsent.back().and_then(|piece| piece.bounds().1);
                let outcome = self.skip_known_pieces().await;
                self.has_ended = !matches!(outcome, Ok(Ok(_)));
                return Some(outcome);
            }
        }
        loop {
            while let Some(piece) = self.unsent.pop_front_if(|_| self.pipeline.has_capacity()) {
                let label = (piece.bounds(), self.pipeline.in_flight() > 0);
                self.pipeline.send(&Request::Append(piece), label);
            }
            // A near follower gets one batch at a time, which lets batches grow under load.
            let depth =
                self.client.links.round_trip(self.client.to).as_micros() / ROUND_TRIP_STEP.as_micros();
            let takes_batch = self.unsent.is_empty() && self.pipeline.in_flight() as u128 <= depth;
            tokio::select! {
                biased;
                Some((reply, (bounds, was_pipelined))) = self.pipeline.next_reply() => {
                    let outcome = match self.client.append_result(reply, bounds) {
                        // The piece has overtaken the previous one. openraft would conclude that the follower lost data.
                        Ok(Err(AppendError::Conflict { .. })) if was_pipelined => Err(unexpected()),
                        outcome => outcome,
                    };
                    self.has_ended = !matches!(outcome, Ok(Ok(accepted)) if accepted == bounds.1);
                    if !self.has_ended && bounds.1 <= self.first_batch_end {
                        self.client.links.count_piece();
                    }
                    return Some(outcome);
                }
                Some(batch) = self.batches.next(), if takes_batch => {
                    self.unsent = Append::from(batch).split(PIECE_BYTES);
                }
                else => return None,
            }
        }
    }

    /// Drops the pieces that the follower has, and returns its answer for the start of the rest.
    ///
    /// After an election or an error, openraft searches for the follower's last entry with full batches. Most of them
    /// conflict or repeat entries. An empty append at each boundary finds that out in one round trip.
    async fn skip_known_pieces(&mut self) -> Outcome {
        let Client { links, to, .. } = self.client;
        let start = self.unsent.front().map(|piece| (piece, piece.bounds().0));
        let boundaries = start.into_iter().chain(self.unsent.iter().map(|piece| (piece, piece.bounds().1)));
        let calls: Vec<_> = boundaries
            .map(|(piece, at)| (links.send(*to, &Request::Append(piece.empty_after(at))), at))
            .collect();
        let mut known = None;
        for (mut call, at) in calls {
            let reply = links.reply(&mut call, links.clock.now() + APPEND_TIMEOUT).await;
            match self.client.append_result(reply, (at, at))? {
                Ok(accepted) => known = Some(accepted),
                Err(AppendError::Conflict { .. }) if known.is_some() => break,
                Err(rejection) => return Ok(Err(rejection)),
            }
        }
        let known = known.ok_or_else(unexpected)?;
        self.unsent.retain(|piece| piece.bounds().1 > known);
        Ok(Ok(known))
    }
}
