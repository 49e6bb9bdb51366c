//! Routes for restricted tokens, and for the list and the records of tokens.

use coterie_common::base::limits::TOKEN_RECORDS_KEPT;
use coterie_common::wire::message::{
    Answer, CloseReason, ForwardedRequest, Joiner, Note, RenewalMessage, SessionMessage, TokenRecordMessage,
};
use coterie_common::{
    CampaignUpdate, MemberId, RejectReason, Rejection, ServiceUpdate, Timestamp, Token, TokenRenewals,
    TokenSummary,
};

use crate::core::Seed;
use crate::core::effect::SessionId;
use crate::core::forwarding::Caller;

/// The number of tokens in one message. They fit in it with the largest scopes and all members.
const TOKENS_PER_MESSAGE: usize = 128;

impl Seed {
    /// Checks a joiner's restricted token before it is forwarded.
    pub(super) fn check_restriction(&self, joiner: &Joiner) -> Result<(), Rejection> {
        if joiner.scope().is_some() && !self.registry.is_secure() && !self.is_ready() {
            // This seed may not have applied the keys yet.
            return Err(Rejection::new(RejectReason::NoQuorum, "this seed is not ready; retry later"));
        }
        self.registry.check_restriction(joiner)
    }

    /// Sends a member its scope, before its admission.
    pub(super) fn announce_scope(&mut self, id: SessionId, member: MemberId) {
        if let Some(scope) = self.registry.scope_of(member).cloned()
            && !self.sessions.is_json(id)
        {
            self.sessions.send(&mut self.cx, id, SessionMessage::Scope(scope));
        }
    }

    /// Reports the refused campaigns of a committed update.
    pub(super) fn report_refused_campaigns(&mut self, id: SessionId, update: &CampaignUpdate) {
        let (sequence, refused) = (update.sequence, self.registry.refused_campaigns(update));
        if !refused.is_empty() {
            self.sessions.send(&mut self.cx, id, SessionMessage::CampaignsRefused { sequence, refused });
        }
    }

    /// Reports the refused services of a committed update.
    pub(super) fn report_refused_services(&mut self, id: SessionId, update: &ServiceUpdate) {
        let (sequence, refused) = (update.sequence, self.registry.refused_services(update));
        if !refused.is_empty() {
            self.sessions.send(&mut self.cx, id, SessionMessage::ServicesRefused { sequence, refused });
        }
    }

    /// Returns the tokens of the registry and those with which non-members have read from this seed, ordered by expiry.
    pub fn tokens(&self) -> Vec<TokenSummary> {
        self.token_readers.merge(self.registry.tokens())
    }

    /// Records that a non-member reads with `token` at time `now`. The caller must have verified the token.
    pub fn note_token_read(&mut self, token: &Token, now: Timestamp) {
        self.token_readers.record(token, now);
    }

    /// Adds a valid token to the registry's list.
    pub(super) fn handle_token_record(&mut self, id: SessionId, token: &Token) {
        let note = Note::of_token(token.id(), token.record());
        let rejection = match self.registry.check_valid(token, self.cx.system_time()) {
            // A seed that catches up may not know the signer yet.
            _ if !self.is_ready() => Rejection::new(RejectReason::NoQuorum, "this seed is not ready"),
            Err(rejection) => rejection,
            // An entry would change nothing.
            Ok(()) if !self.registry.lacks_token_record(token.id()) => {
                return self.answer_token_record(
                    id,
                    &note,
                    Answer::Recorded { index: self.registry.applied() },
                );
            }
            Ok(()) => return self.forward(ForwardedRequest::Note(Box::new(note)), Caller::Session(id)),
        };
        self.answer_token_record(id, &note, Answer::Rejected(rejection));
    }

    pub(super) fn answer_token_record(&mut self, id: SessionId, note: &Note, answer: Answer) {
        let result = match answer {
            Answer::Rejected(rejection) => Err(rejection),
            _ if note.token().is_some_and(|(token, _)| self.registry.has_token_record(token)) => Ok(()),
            _ => Err(Rejection::new(
                RejectReason::Limit,
                format!("the seeds record only the {TOKEN_RECORDS_KEPT} tokens that expire last"),
            )),
        };
        self.sessions.send(&mut self.cx, id, SessionMessage::TokenRecord(TokenRecordMessage::Answer(result)));
    }

    /// Sends the tokens in parts, followed by an empty part.
    pub(super) fn handle_tokens_request(&mut self, id: SessionId) {
        if let Some(reason) = self.unavailable_reason() {
            return self.sessions.close(&mut self.cx, id, CloseReason::Rejected(reason.to_owned()));
        }
        let tokens = self.tokens();
        for part in tokens.chunks(TOKENS_PER_MESSAGE).chain([[].as_slice()]) {
            let renewed = part.iter().filter(|token| token.renewals != TokenRenewals::default());
            let renewals: Vec<_> = renewed.map(|token| (token.id, token.renewals.clone())).collect();
            if !renewals.is_empty() {
                self.sessions.send(
                    &mut self.cx,
                    id,
                    SessionMessage::Renewal(RenewalMessage::Summaries(renewals)),
                );
            }
            let kept: Vec<_> = part.iter().filter(|token| token.is_kept).map(|token| token.id).collect();
            if !kept.is_empty() {
                let message = SessionMessage::TokenRecord(TokenRecordMessage::Kept(kept));
                self.sessions.send(&mut self.cx, id, message);
            }
            self.sessions.send(&mut self.cx, id, SessionMessage::Tokens(part.to_vec()));
        }
    }
}
