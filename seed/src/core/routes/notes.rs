//! Routes for the notes that this seed adds to the log. Like any request, a note waits 10 s for a leader.

use coterie_common::Version;
use coterie_common::wire::message::{Answer, ForwardedRequest, Note};

use crate::core::Seed;
use crate::core::entry::Body;
use crate::core::forwarding::Caller;
use crate::core::request::RequestId;

impl Seed {
    pub(super) fn submit_note(&mut self, note: Note) {
        let version = if let Note::Upgrade(target, _) = note { target } else { self.registry.version() };
        if version >= Version::SEVENTH {
            self.forward(ForwardedRequest::Note(Box::new(note)), Caller::Seed);
        }
    }

    /// Proposes a note as the leader. The sender repeats one that arrives before the upgrade.
    pub(super) fn open_note(&mut self, note: Box<Note>, request: RequestId) {
        if self.registry.version() >= Version::SEVENTH {
            self.leader.seed_changes.propose(&mut self.cx, Body::Note(note), request);
        }
    }

    pub(super) fn handle_note_applied(&mut self, index: u64, body: &Body) {
        if let Body::Note(note) = body
            && let Note::Outage(outage) = &**note
        {
            self.monitor.last_outage = Some(outage.clone());
            self.close_gap(index);
        }
        let requests = self.leader.seed_changes.close(body);
        self.reply_to_all(requests, &Answer::Recorded { index });
    }

    /// Submits the named tokens that clients have presented, and that the registry lacks.
    pub(super) fn poll_named_tokens(&mut self) {
        for note in self.token_readers.poll_notes(self.cx.now, |id| self.registry.lacks_named_token(id)) {
            self.submit_note(note);
        }
    }
}
