//! Parses script commands into the messages that neighbours and seeds send to the peer.

use coterie_common::state::record::RecordKind;
use coterie_common::wire::message::{Head, OriginSummary, Span, SyncMessage};
use coterie_common::{Change, Event};

use super::*;

impl Player {
    /// Parses a frame on a link. By default a member's run ID equals its incarnation.
    pub(super) fn parse_link_frame(&mut self, words: Words<'_>) -> Message {
        let run_id = |text: &str| RunId(words.number("run_id").unwrap_or(member(text).life.0));
        match words.at(0) {
            "ping" => Message::Ping { nonce: number(words.at(1)) },
            "pong" => {
                let id = id(words.at(1));
                Message::Pong {
                    nonce: words.number("nonce").unwrap_or(1),
                    address: id.address,
                    run_id: Some(run_id(words.at(1))),
                    incarnation: Some(id.incarnation),
                    ready: true,
                }
            }
            "close" => Message::Close(close_reason(words.at(1))),
            "versions" => Message::Versions(build(words.at(1))),
            "hello" if !words.at(1).contains('#') => Message::Link(LinkMessage::Hello {
                address: address(words.at(1)),
                run_id: words.key("as").map_or(RunId::NONE, run_id),
                incarnation: Incarnation::NONE,
                is_repair: false,
                cluster: None,
            }),
            "hello" => {
                let id = id(words.at(1));
                let hello = LinkMessage::Hello {
                    address: id.address,
                    run_id: run_id(words.key("as").unwrap_or(words.at(1))),
                    incarnation: id.incarnation,
                    is_repair: words.has("repair"),
                    cluster: cluster(words.key("cluster").unwrap_or("abab")),
                };
                Message::Link(hello)
            }
            "gossip" | "forged" => {
                let rumor = self.parse_rumor(words.at(1), &words.from(2).text());
                let id =
                    if words.at(0) == "gossip" { rumor.id } else { RumorId::of_content(b"something else") };
                Message::Link(LinkMessage::Gossip(Rumor { id, ..rumor }))
            }
            "signed-by" => {
                let rumor = self.parse_rumor(words.at(2), &words.from(3).text());
                Message::Link(LinkMessage::Gossip(rumor.signed(&key(words.at(1)))))
            }
            "recent" | "want" => {
                let ids = words.from(1).0.iter().map(|name| self.rumor_named(name)).collect();
                Message::Link(if words.at(0) == "want" {
                    LinkMessage::Want(ids)
                } else {
                    LinkMessage::Recent(ids)
                })
            }
            "summary" | "request" | "confirmed" => {
                Message::Link(LinkMessage::Sync(parse_sync_message(words)))
            }
            "suspects" | "votes" | "undecided" => Message::Link(parse_jury_message(words)),
            "rtt-request" => Message::Link(LinkMessage::RoundTripRequest(address(words.at(1)))),
            "confirmed-request" => Message::ConfirmedRequest(id(words.at(1))),
            "misplaced" => Message::Session(SessionMessage::StatusRequest),
            other => panic!("unknown frame {other:?}"),
        }
    }

    /// Parses a rumor. `6003#4.1 text` has a sequence number, and `6005 text` comes from a JSON peer. The content
    /// `hex:ff` is one raw byte.
    pub(super) fn parse_rumor(&mut self, name: &str, text: &str) -> Rumor {
        let content = match text.strip_prefix("hex:") {
            Some(hex) => Bytes::from(vec![u8::from_str_radix(hex, 16).unwrap_or_else(|e| panic!("{e}"))]),
            None => Bytes::copy_from_slice(text.as_bytes()),
        };
        let (origin, sequence) = match name.split_once('.') {
            Some((origin, sequence)) => (id(origin), number(sequence)),
            None => (id(&format!("{name}#0")), 0),
        };
        let rumor_id = match sequence {
            0 => RumorId::of_content(&content),
            n => RumorId::of(origin.address, origin.incarnation, n, &content),
        };
        self.rumors.insert(rumor_id, name.to_owned());
        Rumor {
            id: rumor_id,
            origin: origin.address,
            incarnation: origin.incarnation,
            sequence,
            via: None,
            content,
            proof: None,
        }
    }

    /// Returns the ID of the rumor with this script name. An unknown name gets a new rumor.
    pub(super) fn rumor_named(&mut self, name: &str) -> RumorId {
        if let Some((id, _)) = self.rumors.iter().find(|(_, known)| *known == name) {
            return *id;
        }
        self.parse_rumor(name, "content that the peer has not received").id
    }

    /// Parses a message from a seed.
    pub(super) fn parse_session_message(&self, words: Words<'_>) -> Message {
        let own = |mut m: Arc<Member>| {
            if m.id.address == self.me {
                Arc::make_mut(&mut m).life = self.core.run_id();
            }
            (m, 0)
        };
        let roster = |epoch: u64| Roster {
            epoch: Epoch(epoch),
            members: words.list("members").into_iter().map(|m| own(member(m))).collect(),
        };
        // The digest equals the peer's own, unless the command has `differs` or an epoch.
        let digest = || {
            let own = ContentDigest::of(self.core.view(), self.core.catalog().unwrap());
            ContentDigest {
                epoch: words.number("epoch").map_or(own.epoch, Epoch),
                hash: own.hash ^ u64::from(words.has("differs")),
                ..own
            }
        };
        Message::Session(match words.at(0) {
            "ping" => return Message::Ping { nonce: number(words.at(1)) },
            "pong" => {
                let (nonce, ready) = (self.now.as_nanos(), words.has("ready"));
                return Message::Pong {
                    nonce,
                    address: address("5000"),
                    run_id: None,
                    incarnation: None,
                    ready,
                };
            }
            "names-cluster" => SessionMessage::Cluster(cluster("abab")),
            "close" => return Message::Close(close_reason(words.at(1))),
            "versions" if words.at(1) == "own" => return own_versions(),
            "versions" => return Message::Versions(build(words.at(1))),
            "cluster-version" if words.at(1) == "latest" => SessionMessage::ClusterVersion(Version::LATEST),
            "cluster-version" => SessionMessage::ClusterVersion(version(words.at(1))),
            "session-timeout" => SessionMessage::SilenceMax(duration(words.at(1))),
            "is-leader" => SessionMessage::Leads(words.at(1) == "true"),
            // `lease 500ms at 3s #5 by=0 voters=0,1,2`
            "lease" => SessionMessage::Lease(Lease {
                nonce: duration(words.at(3)).as_nanos() as u64,
                time: duration(words.at(1)),
                granted: words
                    .0
                    .iter()
                    .find_map(|word| word.strip_prefix('#'))
                    .map(|n| Incarnation(number(n))),
                by: SeedId(words.number("by").unwrap_or_else(|| panic!("the lease needs by=SEED"))),
                voters: vec![words.list("voters").into_iter().map(|seed| SeedId(number(seed))).collect()],
            }),
            "ping-every" => SessionMessage::PingEvery(duration(words.at(1))),
            "admitted" => {
                let incarnation = Incarnation(number(words.at(1)));
                let epoch = words.number("epoch").unwrap_or(incarnation.0);
                SessionMessage::Registered(Registration::Admitted {
                    incarnation,
                    roster: roster(epoch).into(),
                })
            }
            "offer" => SessionMessage::Transfer(TransferMessage::Offer),
            "resumed" => {
                SessionMessage::Transfer(TransferMessage::Resumed(Incarnation(number(words.at(1))), digest()))
            }
            "content-digest" => SessionMessage::Transfer(TransferMessage::Digest(digest())),
            "own-join" => {
                let (epoch, previous) = (Epoch(number(words.at(1))), self.core.view().epoch);
                let event = Event::Joined(own(member(&format!("{}#{epoch}", self.me))).0);
                SessionMessage::Changes { previous, epoch, changes: vec![Change { epoch, event }] }
            }
            "register-rejected" => {
                SessionMessage::Registered(Registration::Rejected(parse_rejection(words.from(1))))
            }
            "changes" => {
                let (previous, epoch) =
                    words.at(1).split_once("..").unwrap_or_else(|| panic!("expected FROM..TO"));
                let changes = words.from(2).0.iter().map(|c| change(c)).collect();
                SessionMessage::Changes {
                    previous: Epoch(number(previous)),
                    epoch: Epoch(number(epoch)),
                    changes,
                }
            }
            "full-view" => {
                let ended = words.from(2).0.iter().filter(|w| w.contains('@')).map(|e| ended(e)).collect();
                SessionMessage::Whole { roster: roster(number(words.at(1))).into(), ended }
            }
            // `confirmed 6001#5 9 member`, or `gone`
            "confirmed" => SessionMessage::Confirmed {
                member: id(words.at(1)),
                epoch: Epoch(number(words.at(2))),
                is_member: words.at(3) == "member",
            },
            "list" => SessionMessage::List(roster(number(words.at(1))).into()),
            "rejected" => {
                SessionMessage::Rejected { dead: id(words.at(1)), rejection: parse_rejection(words.from(2)) }
            }
            "tags-rejected" => SessionMessage::TagsRejected {
                tags: tags(words.at(1)),
                rejection: parse_rejection(words.from(2)),
            },
            "leaders" => {
                SessionMessage::Leaders { leaders: Arc::new(leaders(words.from(1))), needs_lease: true }
            }
            "catalog" => SessionMessage::Catalog(Arc::new(catalog_update(words.from(1)))),
            "services-rejected" => SessionMessage::ServicesRejected {
                sequence: number(words.at(1)),
                rejection: parse_rejection(words.from(2)),
            },
            "scope" => SessionMessage::Scope(Arc::new(coterie_common::Scope {
                services: words.list("service").into_iter().map(Into::into).collect(),
                elections: words.list("election").into_iter().map(Into::into).collect(),
                fixed_tags: words.key("fixed").map_or_default(tags),
                allowed_tags: words
                    .key("allow")
                    .into_iter()
                    .flat_map(tags)
                    .map(|(k, v)| (k.into(), v.into()))
                    .collect(),
                ..Default::default()
            })),
            "services-refused" => SessionMessage::ServicesRefused {
                sequence: number(words.at(1)),
                refused: vec![(words.at(2).to_owned(), parse_rejection(words.from(3)))],
            },
            "campaigns-refused" => SessionMessage::CampaignsRefused {
                sequence: number(words.at(1)),
                refused: vec![(number(words.at(2)), parse_rejection(words.from(3)))],
            },
            "campaigns-updated" => {
                SessionMessage::CampaignsUpdated { sequence: number(words.at(1)), result: Ok(()) }
            }
            "campaigns-rejected" => SessionMessage::CampaignsUpdated {
                sequence: number(words.at(1)),
                result: Err(parse_rejection(words.from(2))),
            },
            "shards" => shards::parse_owners(words.from(1)),
            "record-updated" => records::parse_answer(RecordKind::ShardGroups, words.from(1)),
            "instances" => records::parse_instances(words.from(1)),
            "instances-updated" => records::parse_answer(RecordKind::Instances, words.from(1)),
            "tolerance-updated" => records::parse_answer(RecordKind::PauseTolerance, words.from(1)),
            "renewal-answer" => {
                SessionMessage::Renewal(coterie_common::wire::message::RenewalMessage::Answer {
                    sequence: number(words.at(1)),
                    result: if words.0.len() > 2 { Err(parse_rejection(words.from(2))) } else { Ok(()) },
                })
            }
            "dial" => SessionMessage::Dial(address(words.at(1))),
            "seeds" => SessionMessage::Seeds {
                since: number(words.at(1)),
                seeds: list(words.at(2)).into_iter().map(|port| format!("{HOST}{port}")).collect(),
                keys: BTreeMap::new(),
            },
            "relay" => SessionMessage::Relay(Relay::Request {
                number: number(words.at(1)),
                via: words.at(2).to_owned(),
                content: words.from(3).text().into(),
            }),
            other => panic!("unknown seed message {other:?}"),
        })
    }
}

/// Parses a message of the repair. The sender of a summary holds every broadcast that the origin has stated.
fn parse_sync_message(words: Words<'_>) -> SyncMessage {
    if words.at(0) == "confirmed" {
        return SyncMessage::Confirmed(number(words.at(1)));
    }
    let (low, high) = words.at(2).split_once('-').unwrap_or_else(|| panic!("expected LOW-HIGH"));
    let (origin, span) = (id(words.at(1)), Span { low: number(low), high: number(high) });
    if words.at(0) == "request" {
        return SyncMessage::Request { origin, spans: vec![span] };
    }
    let head = Some(Head::new(origin, span, None));
    SyncMessage::Summary(vec![OriginSummary { origin, head, held: Some(span), expired: None }])
}

fn parse_jury_message(words: Words<'_>) -> LinkMessage {
    let named = words.at(1);
    let suspect = if named.contains('#') { id(named) } else { id(&format!("{named}#0")) };
    let responder = address("6999");
    match words.at(0) {
        "suspects" => LinkMessage::SuspectRequest {
            suspect,
            cause: cause(words.at(2)),
            requester: address(words.at(3)),
            cluster: words.key("cluster").and_then(cluster),
        },
        "votes" => LinkMessage::SuspectResponse { suspect, alive: words.at(2) == "alive", responder },
        _ => LinkMessage::SuspectUndecided { suspect, responder },
    }
}
