//! Formats each effect of the peer as one line of a script.

use coterie_common::wire::message::{
    CloseReason, HolderMessage, LinkMessage, OriginSummary, ProblemMessage, Relay, RumorId, SessionMessage,
    Span, SyncMessage,
};
use coterie_common::{Message, RunId, Version, VersionRange};
use coterie_peer::core::{CampaignState, ConnectionId, Effect, SeedSlot};

use super::Player;
use super::records::show_request;
use super::words::{show_change, show_leaders, show_report, show_time, show_transfer, show_wire, strip_host};

fn show_campaign_state(state: &CampaignState) -> String {
    match state {
        CampaignState::Waiting => "waits".to_owned(),
        CampaignState::Leading { member, token } => format!("leads as {member} token={token}"),
        CampaignState::Lost(reason) => format!("lost {reason}"),
        CampaignState::Rejected(rejection) => format!("rejected {rejection}"),
    }
}

impl Player {
    fn show_run_id(&self, run_id: RunId) -> String {
        match self.run_ids.iter().position(|own| *own == run_id) {
            Some(index) => format!("own-{}", index + 1),
            None if run_id == self.core.run_id() => format!("own-{}", self.run_ids.len() + 1),
            None => run_id.to_string(),
        }
    }

    pub(super) fn show(&mut self, effect: &Effect) -> String {
        let connections =
            |all: &[ConnectionId]| all.iter().map(|c| format!("c{}", c.0)).collect::<Vec<_>>().join(",");
        let text = strip_host(&match effect {
            Effect::Send { to, message } => format!("send c{} {}", to.0, self.show_message(message)),
            Effect::SendMany { to, message } => {
                format!("send {} {}", connections(to), self.show_message(message))
            }
            Effect::Close(connection) => format!("close c{}", connection.0),
            Effect::Dial { address, wire } => format!("dial {address} {}", show_wire(*wire)),
            Effect::OpenSession { seed: SeedSlot(seed), address, .. }
                if address.ends_with(&format!(":{}", 5000 + seed)) =>
            {
                format!("open s{seed}")
            }
            Effect::OpenSession { seed: SeedSlot(seed), address, .. } => format!("open s{seed} {address}"),
            Effect::SendToSeed { seed, message } => {
                format!("send s{} {}", seed.0, self.show_message(message))
            }
            Effect::CloseSession(SeedSlot(seed)) => format!("close s{seed}"),
            Effect::Probe { target, order } => {
                let wire = show_wire(order.wire);
                let run_id = order.run_id;
                format!(
                    "probe {target} run_id={run_id} {wire} timeout={:?} connect_timeout={:?} round_trip={:?} {}",
                    order.timeout, order.connect_timeout, order.round_trip, order.effort
                )
            }
            Effect::CancelProbe(target) => format!("cancel-probe {target}"),
            Effect::RequestVote { juror, wire, message, timeout } => {
                let request = self.show_message(&Message::Link(message.clone()));
                format!("request-vote {juror} {} timeout={timeout:?} {request}", show_wire(*wire))
            }
            Effect::Log(line) => format!("log {}", line.body()),
            Effect::Print(text) => format!("print {text}"),
            Effect::Warn(text) => format!("warn {text}"),
            Effect::Deliver(rumor) => {
                let origin = rumor.origin;
                let incarnation = rumor.incarnation;
                let sequence = rumor.sequence;
                format!(
                    "deliver {origin}#{incarnation} {sequence} {:?}",
                    String::from_utf8_lossy(&rumor.content)
                )
            }
            Effect::Changed { epoch, changes } => {
                let changes: Vec<String> = changes.iter().map(show_change).collect();
                format!("changed {epoch} {}", changes.join(" ")).trim_end().to_owned()
            }
            Effect::Sent(_) => unreachable!("the `GOSSIP_SENT` line stands for this effect"),
            Effect::Missed(missed) => format!("missed {} {}", missed.count, missed.cause),
            Effect::ChangesSkipped => "changes skipped".to_owned(),
            Effect::Campaign(id, state) => format!("campaign {} {}", id.0, show_campaign_state(state)),
            Effect::Candidacy(id, event) => format!("candidacy {} {event:?}", id.0),
            Effect::Leaders(leaders) => show_leaders(leaders),
            Effect::ReadToken => "read token".to_owned(),
            Effect::EpochsReset => "epochs reset".to_owned(),
            Effect::Active(activity) => {
                activity.map_or("inactive".to_owned(), |it| format!("active until {}", show_time(it.until)))
            }
            Effect::TagsRejected { reason, .. } => format!("tags rejected: {reason}"),
            Effect::Exit(Ok(())) => "exit ok".to_owned(),
            Effect::Exit(Err(reason)) => format!("exit failed: {reason}"),
        });
        // A new version or release must not change the scripts.
        text.replace(&format!("supports {}", VersionRange::up_to(Version::LATEST)), "supports OWN")
            .replace(concat!("release ", env!("CARGO_PKG_VERSION")), "this release")
    }

    fn show_message(&mut self, message: &Message) -> String {
        match message {
            // The nonce of a ping to a seed is the current time.
            Message::Ping { nonce } if *nonce == self.now.as_nanos() => "ping".to_owned(),
            Message::Ping { nonce } => format!("ping {nonce}"),
            Message::Pong { nonce, run_id, incarnation, ready, .. } => {
                let run_id = run_id.map_or("none".to_owned(), |run_id| self.show_run_id(run_id));
                let incarnation = incarnation.map_or(0, |i| i.0);
                format!("pong {nonce} run_id={run_id} incarnation={incarnation} ready={ready}")
            }
            Message::Close(CloseReason::Ended(epoch)) => format!("close ended={epoch}"),
            Message::Close(reason) => format!("close {reason}"),
            Message::Versions(build) => format!("supports {}", build.versions),
            Message::Link(message) => self.show_link(message),
            Message::Session(message) => self.show_session(message),
            Message::ConfirmedAt { at, .. } => {
                format!("confirmed-at {}", if at.is_some() { "known" } else { "unknown" })
            }
            Message::Mesh(_) | Message::Log(_) | Message::ConfirmedRequest(_) => {
                panic!("a peer must not send {message:?}")
            }
        }
    }

    fn show_link(&mut self, message: &LinkMessage) -> String {
        match message {
            LinkMessage::Hello { address, run_id, incarnation, is_repair, .. } => {
                let repair = if *is_repair { " repair" } else { "" };
                format!("hello {address}#{incarnation} run_id={}{repair}", self.show_run_id(*run_id))
            }
            LinkMessage::Gossip(rumor) => {
                let name = format!("{}#{}.{}", rumor.origin, rumor.incarnation, rumor.sequence);
                let name = self.rumors.entry(rumor.id).or_insert(strip_host(&name)).clone();
                let via = rumor.via.as_ref().map_or(String::new(), |via| format!(" via={via}"));
                format!("gossip {name}{via} {:?}", String::from_utf8_lossy(&rumor.content))
            }
            LinkMessage::Sync(message) => self.show_sync(message),
            LinkMessage::Recent(ids) => format!("recent [{}]", self.show_rumors(ids)),
            LinkMessage::Want(ids) => format!("want [{}]", self.show_rumors(ids)),
            LinkMessage::SuspectRequest { suspect, cause, requester, .. } => {
                format!("suspects {suspect} {cause} {requester}")
            }
            LinkMessage::RoundTrip(took) => format!("round-trip {took:?}"),
            LinkMessage::ChangeRequest(_)
            | LinkMessage::Change(_)
            | LinkMessage::ChangeResult(_)
            | LinkMessage::Campaigns(_) => {
                panic!("a core must not send the messages of an operator's change")
            }
            LinkMessage::RoundTripRequest(_) => panic!("a peer must not send a round-trip request"),
            LinkMessage::SuspectUndecided { suspect, responder } => {
                format!("undecided {suspect} by {responder}")
            }
            LinkMessage::SuspectResponse { suspect, alive, responder } => {
                format!("votes {suspect} {} by {responder}", if *alive { "alive" } else { "dead" })
            }
        }
    }

    fn show_sync(&mut self, message: &SyncMessage) -> String {
        let show = |span: &Span| format!("{}-{}", span.low, span.high);
        match message {
            SyncMessage::Rumor { rumor, age_ms } => {
                format!("{} age={age_ms}ms", self.show_link(&LinkMessage::Gossip(rumor.clone())))
            }
            SyncMessage::Summary(entries) => {
                let show_entry = |OriginSummary { origin, head, held, expired }: &OriginSummary| {
                    let sent = head.as_ref().map_or_default(|it| format!(" sent={}", show(&it.sent)));
                    let held = held.as_ref().map_or_default(|it| format!(" held={}", show(it)));
                    let expired = expired.map_or_default(|it| format!(" expired={}", it.sequence));
                    format!("{origin}{sent}{held}{expired}")
                };
                format!("summary {}", entries.iter().map(show_entry).collect::<Vec<_>>().join(", "))
            }
            SyncMessage::Request { origin, spans } => {
                format!("request {origin} {}", spans.iter().map(show).collect::<Vec<_>>().join(","))
            }
            SyncMessage::Served { origin, span } => format!("served {origin} {}", show(span)),
            SyncMessage::Confirm(span) => format!("confirm {}", show(span)),
            SyncMessage::Confirmed(number) => format!("confirmed {number}"),
            SyncMessage::Begin => panic!("a peer must not send {message:?}"),
        }
    }

    fn show_rumors(&self, ids: &[RumorId]) -> String {
        let name = |id: &RumorId| self.rumors.get(id).cloned().unwrap_or_else(|| format!("{id:?}"));
        ids.iter().map(name).collect::<Vec<_>>().join(" ")
    }

    fn show_session(&self, message: &SessionMessage) -> String {
        match message {
            SessionMessage::Register(joiner) => {
                let tags: Vec<String> = joiner.tags.iter().map(|(k, v)| format!(" {k}={v}")).collect();
                let token = joiner.token.as_ref().map_or_default(|it| format!(" token={}", it.number));
                format!(
                    "register {} run_id={} {}{}{token}",
                    joiner.address,
                    self.show_run_id(joiner.run_id),
                    show_wire(joiner.wire),
                    tags.concat()
                )
            }
            SessionMessage::ReadsServices(reads) => format!("reads-services {reads}"),
            SessionMessage::HealthScore(score) => format!("health-score {score}"),
            SessionMessage::Open { member, run_id, epoch } => {
                format!("open {member} run_id={} epoch={epoch}", self.show_run_id(*run_id))
            }
            SessionMessage::ViewDigest(digest) => format!("view-digest {}", digest.epoch),
            SessionMessage::Transfer(message) => show_transfer(message),
            SessionMessage::Confirm(member) => format!("confirm {member}"),
            SessionMessage::ListRequest { .. } => "list-request".to_owned(),
            SessionMessage::ChangesSince(epoch) => format!("changes-since {epoch}"),
            SessionMessage::Hint { suspect, cause } => format!("hint {suspect} {cause}"),
            SessionMessage::Relay(Relay::Answer { number, is_accepted }) => {
                format!("relay-{} {number}", if *is_accepted { "accepted" } else { "refused" })
            }
            SessionMessage::Authorize(_) => "authorize".to_owned(),
            SessionMessage::Renewal(coterie_common::wire::message::RenewalMessage::Present(renewal)) => {
                format!("present token={} sequence={}", renewal.token.number, renewal.sequence)
            }
            SessionMessage::Report(report) => show_report(report),
            SessionMessage::Own(request) => show_request(request, self.shows_claims),
            SessionMessage::Subscribe(topic) => format!("subscribe {}", topic.name),
            SessionMessage::Unsubscribe(topic) => format!("unsubscribe {}", topic.name),
            SessionMessage::Neighbours(links) => {
                format!(
                    "neighbours [{}]",
                    links.to.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
                )
            }
            SessionMessage::Problems(ProblemMessage::Warnings(texts)) => format!("warnings {texts:?}"),
            SessionMessage::Holder(HolderMessage::Request { time, .. }) => format!("wants-lease {time:?}"),
            other => panic!("a peer must not send {other:?}"),
        }
    }
}
