//! Converts a client's requests to messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::{Id, JsonService};
use crate::base::log_event::unhex;
use crate::history::Claims;
use crate::state::record::{Record, RecordUpdate, Topic};
use crate::wire::json::JsonError;
use crate::wire::json::fields::{address, invalid_value};
use crate::wire::message::{
    Cause, CloseReason, ClusterId, Credentials, DeathReport, Joiner, OwnAction, OwnRequest, Renewal,
    RenewalMessage, SessionMessage, TagUpdate, TransferMessage,
};
use crate::{
    Advertisement, Build, CampaignUpdate, Epoch, MemberId, Message, Proof, RunId, Service, ServiceInstance,
    ServiceUpdate, Tags, Timestamp, Version, VersionRange, Wire,
};

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Request {
    #[serde(rename = "COTERIE_EXTEND")]
    Extend { version: u8, release: String },
    #[serde(rename = "COTERIE_CLUSTER")]
    Cluster { cluster: Option<String> },
    #[serde(rename = "COTERIE_REGISTER")]
    Register { ip: String, port: u16, life: u64, tags: Option<Tags>, token: Option<String> },
    #[serde(rename = "COTERIE_HOLD_VIEW")]
    HoldView {},
    #[serde(rename = "COTERIE_FETCH")]
    Fetch { epoch: Option<Epoch> },
    #[serde(rename = "COTERIE_DIGEST_REQUEST")]
    Digest {},
    #[serde(rename = "COTERIE_OPEN")]
    Open {
        #[serde(flatten)]
        id: Id,
        life: u64,
        epoch: Epoch,
    },
    #[serde(rename = "COTERIE_AUTHORIZE")]
    Authorize { ip: String, port: u16, token: Option<String> },
    #[serde(rename = "COTERIE_CHANGES_SINCE")]
    ChangesSince { epoch: Epoch },
    #[serde(rename = "COTERIE_VIEW_REQUEST")]
    View { linearizable: Option<bool> },
    #[serde(rename = "COTERIE_CONFIRM")]
    Confirm(Id),
    #[serde(rename = "COTERIE_HINT")]
    Hint(Suspicion),
    #[serde(rename = "COTERIE_REPORT")]
    Report(Suspicion),
    #[serde(rename = "COTERIE_LEAVE")]
    Leave(Signer),
    #[serde(rename = "COTERIE_SET_TAGS")]
    SetTags {
        #[serde(flatten)]
        signer: Signer,
        after: Epoch,
        tags: Tags,
    },
    #[serde(rename = "COTERIE_SET_CAMPAIGNS")]
    SetCampaigns {
        #[serde(flatten)]
        signer: Signer,
        sequence: u64,
        campaigns: Vec<JsonCampaign>,
        #[serde(default)]
        failed: Vec<u64>,
    },
    #[serde(rename = "COTERIE_SET_SERVICES")]
    SetServices {
        #[serde(flatten)]
        signer: Signer,
        sequence: u64,
        services: BTreeMap<String, JsonService>,
        draining: bool,
    },
    #[serde(rename = "COTERIE_SET_RECORD")]
    SetRecord {
        #[serde(flatten)]
        signer: Signer,
        sequence: u64,
        record: Record,
        #[serde(default)]
        reasons: BTreeMap<String, String>,
    },
    #[serde(rename = "COTERIE_RENEW_TOKEN")]
    RenewToken {
        #[serde(flatten)]
        signer: Signer,
        sequence: u64,
        token: String,
    },
    #[serde(rename = "COTERIE_SUBSCRIBE")]
    Subscribe(Topic),
    #[serde(rename = "COTERIE_UNSUBSCRIBE")]
    Unsubscribe(Topic),
    #[serde(rename = "COTERIE_READS_SERVICES")]
    ReadsServices { reads: bool },
    #[serde(rename = "COTERIE_WARNINGS")]
    Warnings { warnings: Vec<String> },
    #[serde(rename = "COTERIE_SHORT_TIMEOUTS")]
    ShortTimeouts {},
    #[serde(rename = "COTERIE_CLOSE")]
    Close {},
    #[serde(other)]
    Unknown,
}

#[derive(Deserialize)]
struct Suspicion {
    #[serde(flatten)]
    id: Id,
    cause: String,
}

/// The fields of every signed request.
#[derive(Deserialize)]
struct Signer {
    #[serde(flatten)]
    id: Id,
    proof: String,
    #[serde(default)]
    claims: Claims,
}

#[derive(Deserialize)]
struct JsonCampaign {
    number: u64,
    election: String,
}

/// Decodes a payload whose type the basic protocol lacks. Returns `None` if the extension lacks it too.
pub(in crate::wire::json) fn decode(payload: &[u8]) -> Result<Option<Message>, JsonError> {
    let message = match serde_json::from_slice(payload)? {
        Request::Unknown => return Ok(None),
        Request::Close {} => return Ok(Some(Message::Close(CloseReason::ShuttingDown))),
        Request::Extend { version, release } => return Ok(Some(Message::Versions(build(version, release)?))),
        Request::Cluster { cluster } => SessionMessage::Cluster(cluster.map(cluster_id).transpose()?),
        Request::Register { ip, port, life, tags, token } => SessionMessage::Register(Joiner {
            address: address("ip", &ip, port)?,
            run_id: RunId(life),
            wire: Wire::Json,
            tags: tags.unwrap_or_default(),
            // Treat a malformed token as missing. The seeds then reply that a token is required.
            token: token.and_then(|token| token.parse().ok()).map(Box::new),
        }),
        Request::HoldView {} => SessionMessage::Transfer(TransferMessage::Hold),
        Request::Fetch { epoch } => SessionMessage::Transfer(TransferMessage::Fetch(epoch)),
        Request::Digest {} => SessionMessage::Transfer(TransferMessage::DigestRequest),
        Request::Open { id, life, epoch } => {
            SessionMessage::Open { member: id.parse()?, run_id: RunId(life), epoch }
        }
        Request::Authorize { ip, port, token } => SessionMessage::Authorize(Box::new(Credentials {
            member: Some(address("ip", &ip, port)?),
            token: token.and_then(|token| token.parse().ok()),
        })),
        Request::ReadsServices { reads } => SessionMessage::ReadsServices(reads),
        Request::Warnings { warnings } => {
            SessionMessage::Problems(crate::wire::message::ProblemMessage::Warnings(warnings))
        }
        // The seed chooses the timeout, and ignores this value.
        Request::ShortTimeouts {} => SessionMessage::SilenceMax(Duration::ZERO),
        Request::ChangesSince { epoch } => SessionMessage::ChangesSince(epoch),
        Request::View { linearizable } => {
            SessionMessage::Observe { linearizable: linearizable == Some(true) }
        }
        Request::Confirm(id) => SessionMessage::Confirm(id.parse()?),
        Request::Hint(suspicion) => {
            SessionMessage::Hint { suspect: suspicion.id.parse()?, cause: suspicion.cause() }
        }
        Request::Report(suspicion) => SessionMessage::Report(DeathReport {
            dead: suspicion.id.parse()?,
            suspected: None,
            timestamp: Timestamp::default(),
            cause: suspicion.cause(),
            votes: Vec::new(),
            undecided: true,
        }),
        Request::Leave(signer) => signer.request(OwnAction::Leave)?,
        Request::SetTags { signer, after, tags } => {
            signer.request(|member| OwnAction::Update(TagUpdate { member, after, tags }))?
        }
        Request::SetCampaigns { signer, sequence, campaigns, failed } => {
            let campaigns = campaigns.into_iter().map(|it| (it.number, it.election)).collect();
            signer.request(|member| {
                OwnAction::campaigns(CampaignUpdate { member, sequence, campaigns }, failed)
            })?
        }
        Request::SetServices { signer, sequence, services, draining } => {
            let service =
                |(name, JsonService { port, healthy })| (name, Service { port, is_healthy: healthy });
            let services = services.into_iter().map(service).collect();
            let advertisement = Advertisement { services, is_draining: draining };
            signer
                .request(|member| OwnAction::Services(ServiceUpdate::new(member, sequence, advertisement)))?
        }
        Request::RenewToken { signer, sequence, token } => {
            // An error would close the session, and a damaged token file must not cost a lease.
            let Ok(token) = token.parse() else { return Ok(None) };
            let renewal =
                Renewal { member: signer.id.parse()?, sequence, token, proof: parse_proof(signer.proof)? };
            SessionMessage::Renewal(RenewalMessage::Present(Box::new(renewal)))
        }
        Request::SetRecord { signer, sequence, mut record, reasons } => {
            add_reasons(&mut record, reasons);
            signer.request(|member| OwnAction::Record(RecordUpdate { member, sequence, record }))?
        }
        Request::Subscribe(topic) => SessionMessage::Subscribe(topic),
        Request::Unsubscribe(topic) => SessionMessage::Unsubscribe(topic),
    };
    Ok(Some(Message::Session(message)))
}

fn add_reasons(record: &mut Record, mut reasons: BTreeMap<String, String>) {
    let add = |instance: &mut ServiceInstance| instance.reason = reasons.remove(&instance.id);
    match record {
        Record::Instances(instances) => instances.iter_mut().for_each(add),
        Record::InstanceChanges(changes) => changes.changed.iter_mut().map(Arc::make_mut).for_each(add),
        Record::ShardGroups(_) | Record::FailingShardGroups(_) | Record::PauseTolerance(_) => {}
    }
}

fn parse_proof(text: String) -> Result<Proof, JsonError> {
    text.parse().map_err(|()| invalid_value("proof", text, "a key and a signature"))
}

fn build(version: u8, release: String) -> Result<Build, JsonError> {
    let build = Build { versions: VersionRange::up_to(Version(version)), release };
    if build.is_valid() {
        Ok(build)
    } else {
        let value = format!("{version} {:.80}", build.release);
        Err(invalid_value("announcement", value, "a version and a release number"))
    }
}

fn cluster_id(text: String) -> Result<ClusterId, JsonError> {
    let bytes = unhex(&text).and_then(|bytes| bytes.try_into().ok());
    bytes.map(ClusterId).ok_or_else(|| invalid_value("cluster", text, "32 hexadecimal digits"))
}

impl Suspicion {
    /// Returns the cause. One that this release does not know counts as none.
    fn cause(&self) -> Cause {
        let known = [Cause::ConnectionLost, Cause::ConnectRefused, Cause::PingsMissed, Cause::Complaint];
        known.into_iter().find(|cause| cause.to_string() == self.cause).unwrap_or(Cause::Asked)
    }
}

impl Signer {
    /// Attaches the proof to the member's action. The seeds verify it.
    fn request(self, action: impl FnOnce(MemberId) -> OwnAction) -> Result<SessionMessage, JsonError> {
        let Signer { id, proof, claims } = self;
        Ok(SessionMessage::Own(OwnRequest::with_proof(action(id.parse()?), claims, parse_proof(proof)?)))
    }
}
