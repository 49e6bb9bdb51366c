//! A node's connection to one supervisor, and what the node knows of that supervisor's command.

use std::io;
use std::process::ExitStatus;

use rustix::process::Pid;

use super::descendants::has_own_ids;
use super::protocol::{Channel, Notice, Order, send};
use super::unkillable::describe;

/// Dropping it makes the supervisor kill the command's processes and exit.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) channel: Channel,
    supervisor: u32,
    pub(super) is_ready: bool,
    pub(super) command: Option<Pid>,
    pub(super) has_expired: bool,
    pub(super) status: Option<ExitStatus>,
    /// Whether the command and all its descendants have ended.
    pub(super) has_ended: bool,
    /// Whether the supervisor has died.
    pub(super) is_lost: bool,
}

impl Link {
    pub(super) fn new(channel: Channel, supervisor: u32) -> Self {
        Link {
            channel,
            supervisor,
            is_ready: false,
            command: None,
            has_expired: false,
            status: None,
            has_ended: false,
            is_lost: false,
        }
    }

    pub(super) fn order(&self, order: &Order) -> io::Result<()> {
        send(&self.channel.socket, order)
    }

    /// Reads notices until `condition` holds or the supervisor has died. It is cancel safe.
    pub(super) async fn wait_until(&mut self, condition: impl Fn(&Link) -> bool) {
        while !self.is_lost && !condition(self) {
            match self.channel.next(Notice::parse).await {
                Some(Notice::Ready) => self.is_ready = true,
                Some(Notice::Started(command)) => self.command = Some(command),
                Some(Notice::Expired) => self.has_expired = true,
                Some(Notice::Exited(status)) => self.status = Some(status),
                Some(Notice::Ended) => self.has_ended = true,
                None => self.is_lost = true,
            }
        }
    }

    /// Names the processes that are left.
    pub(super) async fn describe_rest(&self) -> String {
        let root = if self.is_lost { std::process::id() } else { self.supervisor }.cast_signed();
        // A host with many processes would stall the node's thread.
        tokio::task::spawn_blocking(move || describe(has_own_ids().then_some(root))).await.unwrap_or_default()
    }
}
