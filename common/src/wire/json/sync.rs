//! The JSON form of [`SyncMessage`]. docs/reference/wire-extension.md specifies it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::JsonError;
use super::fields::{Id, invalid_value, parse_proof};
use crate::MemberId;
use crate::wire::message::{Expired, Head, OriginSummary, Rumor, RumorId, Span, SyncMessage};

#[derive(Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(super) enum JsonSync {
    Begin {},
    Rumor {
        origin: Id,
        seq: u64,
        age_ms: u64,
        /// Text is encoded too, because its escapes could exceed the size of a frame.
        base64: String,
        via: Option<String>,
        proof: Option<String>,
    },
    Summary {
        origins: Vec<JsonSummary>,
    },
    Request {
        origin: Id,
        spans: Vec<Span>,
    },
    Served {
        origin: Id,
        span: Span,
    },
    Confirm {
        span: Span,
    },
    Confirmed {
        seq: u64,
    },
    #[serde(other)]
    Unknown,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JsonSummary {
    origin: Id,
    sent: Option<Span>,
    proof: Option<String>,
    held: Option<Span>,
    expired: Option<Expired>,
}

impl JsonSync {
    pub(super) fn new(message: &SyncMessage) -> Self {
        match message {
            SyncMessage::Begin => JsonSync::Begin {},
            SyncMessage::Rumor { rumor, age_ms } => JsonSync::Rumor {
                origin: rumor.origin_id().into(),
                seq: rumor.sequence,
                age_ms: *age_ms,
                base64: STANDARD.encode(&rumor.content),
                via: rumor.via.clone(),
                proof: rumor.proof.as_ref().map(ToString::to_string),
            },
            SyncMessage::Summary(origins) => {
                JsonSync::Summary { origins: origins.iter().map(JsonSummary::new).collect() }
            }
            SyncMessage::Request { origin, spans } => {
                JsonSync::Request { origin: (*origin).into(), spans: spans.clone() }
            }
            SyncMessage::Served { origin, span } => {
                JsonSync::Served { origin: (*origin).into(), span: *span }
            }
            SyncMessage::Confirm(span) => JsonSync::Confirm { span: *span },
            SyncMessage::Confirmed(seq) => JsonSync::Confirmed { seq: *seq },
        }
    }

    /// Returns `None` for an operation that this release does not know.
    pub(super) fn parse(self) -> Result<Option<SyncMessage>, JsonError> {
        Ok(Some(match self {
            JsonSync::Unknown => return Ok(None),
            JsonSync::Begin {} => SyncMessage::Begin,
            JsonSync::Rumor { origin, seq: sequence, age_ms, base64, via, proof } => {
                let MemberId { address: origin, incarnation } = origin.parse()?;
                let content = STANDARD
                    .decode(&base64)
                    .map_err(|_| invalid_value("base64", format!("{base64:.80}"), "Base64 with padding"))?;
                let id = match sequence {
                    0 => RumorId::of_content(&content),
                    _ => RumorId::of(origin, incarnation, sequence, &content),
                };
                let (content, proof) = (content.into(), parse_proof(proof)?);
                SyncMessage::Rumor {
                    rumor: Rumor { id, origin, incarnation, sequence, via, content, proof },
                    age_ms,
                }
            }
            JsonSync::Summary { origins } => {
                SyncMessage::Summary(origins.into_iter().map(JsonSummary::parse).collect::<Result<_, _>>()?)
            }
            JsonSync::Request { origin, spans } => SyncMessage::Request { origin: origin.parse()?, spans },
            JsonSync::Served { origin, span } => SyncMessage::Served { origin: origin.parse()?, span },
            JsonSync::Confirm { span } => SyncMessage::Confirm(span),
            JsonSync::Confirmed { seq } => SyncMessage::Confirmed(seq),
        }))
    }
}

impl JsonSummary {
    fn new(OriginSummary { origin, head, held, expired }: &OriginSummary) -> Self {
        JsonSummary {
            origin: (*origin).into(),
            sent: head.as_ref().map(|head| head.sent),
            proof: head.as_ref().and_then(|head| head.proof.as_ref()).map(ToString::to_string),
            held: *held,
            expired: *expired,
        }
    }

    fn parse(self) -> Result<OriginSummary, JsonError> {
        let JsonSummary { origin, sent, proof, held, expired } = self;
        let proof = parse_proof(proof)?;
        Ok(OriginSummary {
            origin: origin.parse()?,
            head: sent.map(|sent| Head { sent, proof }),
            held,
            expired,
        })
    }
}
