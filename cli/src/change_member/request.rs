//! Sends one change to a member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use coterie_common::net::dial::is_hang_up;
use coterie_common::net::observer::{ANSWER_TIME_MAX, Observer};
use coterie_common::net::own_host::address_of_member;
use coterie_common::net::probe::read_message;
use coterie_common::net::{Failure, Identity, Stream};
use coterie_common::wire::message::{
    ChangeMessage, ChangeRequest, CloseReason, LinkMessage, MemberChange, OperatorMessage, Permit,
    PermitSubject, SeedStatus, SessionMessage, TagEdits,
};
use coterie_common::{Address, Member, Message, SeedKey, Token, Wire};
use tokio::time::timeout;

use crate::seed_client::{AnySeed, print};

/// How long the command waits for an answer. A member needs at most 3 s for DNS lookups and 10 s for the commit.
const RESULT_TIME_MAX: Duration = Duration::from_secs(15);

const OWN_PROGRAM: &str = "this member uses the JSON protocol, so only its own program can change it; a Python member \
                           accepts changes from release 0.6.0";

/// The elections in which a member campaigns, each with whether it leads.
pub(super) type Campaigns = BTreeMap<String, bool>;

/// What a member has reported with a committed change.
#[derive(Default)]
struct Report {
    campaigns: Campaigns,
    /// Why a restart would undo the change.
    not_saved: Option<String>,
}

/// The operator's credentials.
pub(super) struct Requester<'a> {
    seed: &'a AnySeed,
    /// The seed that has served the view.
    seed_name: &'a str,
    /// The operator's token, unless the requests use a seed's key.
    token: Option<Token>,
    /// A seed's key, with a token that only names the operator. The command then signs the permit itself.
    named_key: Option<(SeedKey, Token)>,
}

impl<'a> Requester<'a> {
    pub(super) async fn new(seed: &'a AnySeed, status: &'a SeedStatus) -> Result<Self, Failure> {
        let (key, named) = (seed.seed_key(&seed.auth()?, &status.seed)?, seed.named_token()?);
        // A given token that suffices goes before a key, because the seeds then log the request too. A default one may have expired.
        let is_given = seed.has_token_option();
        let token = named
            .clone()
            .filter(|token| token.operator().is_some_and(|it| it.may_drain && is_given || key.is_none()));
        let mut named_key = key.zip(named).filter(|_| token.is_none());
        // The seeds name only a valid token beside a key, and so must the permit.
        if named_key.is_some()
            && let Err(failure) =
                async { Observer::open(&seed.auth()?, &status.seed).await?.status().await }.await
        {
            print_line(&format!("the records will not name the token's holder: {failure}"));
            named_key = None;
        }
        Ok(Requester { seed, seed_name: &status.seed, token, named_key })
    }

    /// Starts or ends a drain, and prints the result. Returns the member's campaigns, which only the start of a drain lists.
    pub(super) async fn drain(&self, member: &Member, request: &ChangeRequest) -> Result<Campaigns, Failure> {
        let address = member.id.address;
        let report = self.send(member, request.clone()).await.map_err(|problem| failure(member, &problem))?;
        let is_undo = request.change == MemberChange::Draining(false);
        print(&format!("{address} is {}", if is_undo { "not draining" } else { "draining" }))?;
        if let Some(cause) = report.not_saved {
            let effect = if is_undo { "drains again" } else { "returns to service" };
            print_line(&format!("{address} {effect} when it restarts: {cause}"));
        }
        Ok(report.campaigns)
    }

    pub(super) async fn tag(&self, member: &Member, edits: TagEdits) -> Result<(), Failure> {
        let request = ChangeRequest { persists: true, ..MemberChange::Tags(edits).into() };
        let report = self.send(member, request).await.map_err(|problem| failure(member, &problem))?;
        if let Some(cause) = report.not_saved {
            print_line(&format!("{} loses this change when it restarts: {cause}", member.id.address));
        }
        Ok(())
    }

    /// Sends `request` to `member`, and waits for the commit.
    async fn send(&self, member: &Member, mut request: ChangeRequest) -> Result<Report, String> {
        let address = member.id.address;
        if member.wire == Wire::Json {
            return Err(OWN_PROGRAM.to_owned());
        }
        let auth = self.seed.auth_for(self.seed_name).map_err(|failure| failure.to_string())?;
        let identity = Identity::Member(address, member.life, member.wire);
        let reached_at = address_of_member(&auth, address, member.wire).await;
        let dialled = auth.dial_named(&reached_at.to_string(), identity, ANSWER_TIME_MAX).await;
        let mut stream =
            dialled.map_err(|problem| format!("{problem}; this host must reach the member's port"))?;
        let named_key = self.named_key.as_ref();
        if let Some(token) = self.token.as_ref().or(named_key.map(|(_, token)| token)) {
            let nonce = answer_of(challenge(&mut stream)).await?;
            let subject = PermitSubject {
                member: member.id,
                run_id: member.life,
                nonce,
                action: request.change.name().to_owned(),
            };
            request.permit = Some(match named_key {
                Some((key, _)) => Permit::new(&key.secret, token, &subject),
                None => self.fetch_permit(token, &subject).await?,
            });
        }
        answer_of(exchange(&mut stream, request)).await
    }

    /// Asks the seeds in turn. A refusal is final, because the others would only log it again.
    async fn fetch_permit(&self, token: &Token, subject: &PermitSubject) -> Result<Permit, String> {
        let fetch = async |mut session: Observer| {
            session.send(SessionMessage::Operator(OperatorMessage::PermitRequest(Box::new((
                token.clone(),
                subject.clone(),
            )))));
            let is_answer = |message| match message {
                SessionMessage::Operator(OperatorMessage::Permit(answer)) => Some(answer),
                _ => None,
            };
            session.wait_for(RESULT_TIME_MAX, is_answer).await
        };
        let mut names = self.seed.addresses().map_err(|failure| failure.to_string())?;
        names.sort_by_key(|name| name != self.seed_name);
        match self.seed.query_in_order(names, fetch).await {
            Ok(Ok(permit)) => Ok(*permit),
            Ok(Err(rejection)) => Err(rejection.message().to_owned()),
            Err(failure) => {
                Err(format!("no seed has confirmed the token, so nothing was changed: {failure}"))
            }
        }
    }
}

fn failure(member: &Member, problem: &str) -> Failure {
    Failure::running(format!("{}: {problem}", member.id.address))
}

/// Waits for a member's answer.
async fn answer_of<T>(answer: impl Future<Output = io::Result<Result<T, String>>>) -> Result<T, String> {
    match timeout(RESULT_TIME_MAX, answer).await {
        Ok(Ok(result)) => result,
        Ok(Err(error)) if !is_hang_up(&error) => Err(error.to_string()),
        Ok(Err(_)) => {
            Err("closed the connection; the member has stopped, or runs a release before 0.5.0 (see \
             `coterie members --versions`)"
                .to_owned())
        }
        Err(_) => Err("no answer; the change may still take effect, so check `coterie members`".to_owned()),
    }
}

async fn challenge(stream: &mut Stream) -> io::Result<Result<u64, String>> {
    let is_answer = |message| match message {
        LinkMessage::Change(ChangeMessage::Challenge(nonce)) => Some(Ok(nonce)),
        _ => None,
    };
    ask(stream, LinkMessage::Change(ChangeMessage::ChallengeRequest), is_answer).await
}

async fn exchange(stream: &mut Stream, request: ChangeRequest) -> io::Result<Result<Report, String>> {
    let report = RefCell::new(Report::default());
    let is_answer = |message| {
        match message {
            LinkMessage::Campaigns(listed) => report.borrow_mut().campaigns = listed,
            LinkMessage::Change(ChangeMessage::NotSaved(cause)) => {
                report.borrow_mut().not_saved = Some(cause);
            }
            LinkMessage::ChangeResult(Ok(())) => return Some(Ok(report.take())),
            LinkMessage::ChangeResult(Err(rejection)) => return Some(Err(rejection.message().to_owned())),
            _ => {}
        }
        None
    };
    ask(stream, LinkMessage::Change(ChangeMessage::Request(Box::new(request))), is_answer).await
}

async fn ask<T>(
    stream: &mut Stream,
    request: LinkMessage,
    is_answer: impl Fn(LinkMessage) -> Option<Result<T, String>>,
) -> io::Result<Result<T, String>> {
    let me = Address::from(stream.local_addr()?);
    stream.send_message(&Message::Link(request), Wire::Native, me).await?;
    let answer = read_message(stream, |message| match message {
        Message::Link(message) => is_answer(message),
        Message::Close(CloseReason::Rejected(reason)) => Some(Err(reason)),
        Message::Close(reason) => Some(Err(format!("closed the connection: {reason}"))),
        _ => None,
    });
    answer.await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
