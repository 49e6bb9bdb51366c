//! The class of each message of a session: its direction, and which rate limit applies to it.

use super::history::HistoryMessage;
use super::{
    ExitMessage, HolderMessage, OperatorMessage, ProblemMessage, ProgramMessage, Relay, RenewalMessage,
    SessionMessage, SilenceMessage, StateMessage, TokenRecordMessage, TransferMessage,
};

/// The direction of a [`SessionMessage`]. A message that both ends send has the class under which a seed receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A client sends it, and the seed applies this limit.
    ToSeed(RateLimit),
    /// A seed sends it, and a peer acts on it. Observers get some of these too.
    ToPeer,
    /// A seed sends it only to observers.
    ToObserver,
}

/// A seed's limit on a kind of request. Each session has its own allowance. `docs/reference/limits.md` has the rates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateLimit {
    /// For requests that need Raft or another node. Choose it for a new request, unless another limit describes that.
    Requests,
    /// For requests whose answer grows with the cluster. They count as `Views`, and against one allowance for all
    /// non-members.
    Listings,
    /// For requests for the changes of the view, or for its digest.
    Views,
    /// For fetches of an admission. They do not count as `Views`, so a member that has requested many can still rejoin.
    Fetches,
    /// For registrations.
    Registrations,
    /// For hints, each of which costs a probe.
    Hints,
    /// For reports of exits. They do not count as `Requests`, so a witness with many can still send its own.
    Exits,
    /// No limit here, because the message only replaces the session's state, or its handler bounds the work.
    Notices,
    /// For small answers from the seed's own state, and for the operator's changes that a client may repeat at any rate.
    Lookups,
}

impl SessionMessage {
    /// Returns the class. The match has no wildcard, so a new request does not compile until it has a limit.
    pub fn class(&self) -> Class {
        match self {
            SessionMessage::Report(_)
            | SessionMessage::Own(_)
            | SessionMessage::Broadcast { .. }
            | SessionMessage::Confirm(_)
            | SessionMessage::Program(ProgramMessage::InheritanceRequest(_))
            | SessionMessage::Revoke(_)
            | SessionMessage::Exit(ExitMessage::WitnessRequest(_))
            | SessionMessage::Renewal(RenewalMessage::Present(_))
            | SessionMessage::TokenRecord(TokenRecordMessage::Request(_))
            | SessionMessage::Operator(OperatorMessage::PermitRequest(_)) => {
                Class::ToSeed(RateLimit::Requests)
            }

            SessionMessage::ListRequest { .. }
            | SessionMessage::Observe { .. }
            | SessionMessage::OverlayRequest
            | SessionMessage::PastRequest
            | SessionMessage::ProgressRequest
            | SessionMessage::ReportsRequest
            | SessionMessage::ShardGroupsRequest
            | SessionMessage::TokensRequest
            | SessionMessage::BackupRequest { .. }
            | SessionMessage::Operator(OperatorMessage::DrainsRequest | OperatorMessage::QueuesRequest)
            | SessionMessage::Problems(ProblemMessage::Request)
            | SessionMessage::Silence(SilenceMessage::TolerancesRequest(None))
            | SessionMessage::Holder(HolderMessage::ListRequest)
            | SessionMessage::Program(ProgramMessage::WaitingRequest(_))
            | SessionMessage::History(HistoryMessage::Request(_)) => Class::ToSeed(RateLimit::Listings),

            SessionMessage::Open { .. }
            | SessionMessage::ChangesSince(_)
            | SessionMessage::Transfer(TransferMessage::DigestRequest) => Class::ToSeed(RateLimit::Views),

            SessionMessage::Transfer(TransferMessage::Fetch(_)) => Class::ToSeed(RateLimit::Fetches),
            SessionMessage::Register(_) => Class::ToSeed(RateLimit::Registrations),
            SessionMessage::Exit(ExitMessage::Report(_)) => Class::ToSeed(RateLimit::Exits),
            SessionMessage::Hint { .. } => Class::ToSeed(RateLimit::Hints),

            SessionMessage::Cluster(_)
            | SessionMessage::Authorize(_)
            | SessionMessage::Neighbours(_)
            | SessionMessage::HealthScore(_)
            | SessionMessage::ViewDigest(_)
            | SessionMessage::ReadsServices(_)
            | SessionMessage::Holder(HolderMessage::Request { .. })
            | SessionMessage::Subscribe(_)
            | SessionMessage::Unsubscribe(_)
            | SessionMessage::Relay(Relay::Answer { .. })
            | SessionMessage::Transfer(TransferMessage::Hold)
            | SessionMessage::State(StateMessage::Request { .. })
            | SessionMessage::Problems(ProblemMessage::Warnings(_)) => Class::ToSeed(RateLimit::Notices),

            SessionMessage::StatusRequest
            | SessionMessage::EvidenceRequest(_)
            | SessionMessage::SeedsRequest
            | SessionMessage::CapacityRequest
            | SessionMessage::ChangeSeeds(_)
            | SessionMessage::Upgrade(_)
            | SessionMessage::EnableLargeViews
            | SessionMessage::Silence(SilenceMessage::TolerancesRequest(Some(_))) => {
                Class::ToSeed(RateLimit::Lookups)
            }

            SessionMessage::Registered(_)
            | SessionMessage::List(_)
            | SessionMessage::Changes { .. }
            | SessionMessage::CompactChanges { .. }
            | SessionMessage::Whole { .. }
            | SessionMessage::Rejected { .. }
            | SessionMessage::TagsRejected { .. }
            | SessionMessage::Dial(_)
            | SessionMessage::Confirmed { .. }
            | SessionMessage::Seeds { .. }
            | SessionMessage::Status(_)
            | SessionMessage::PingEvery(_)
            | SessionMessage::SilenceMax(_)
            | SessionMessage::Leads(_)
            | SessionMessage::Lease(_)
            | SessionMessage::ClusterVersion(_)
            | SessionMessage::Leaders { .. }
            | SessionMessage::Program(ProgramMessage::Leaders(_) | ProgramMessage::Inheritance(..))
            | SessionMessage::CampaignsUpdated { .. }
            | SessionMessage::CampaignsRefused { .. }
            | SessionMessage::Catalog(_)
            | SessionMessage::Instances(_)
            | SessionMessage::InstanceChanges(_)
            | SessionMessage::ServicesRejected { .. }
            | SessionMessage::ServicesRefused { .. }
            | SessionMessage::RecordUpdated(_)
            | SessionMessage::Topic(_)
            | SessionMessage::Scope(_)
            | SessionMessage::Relay(Relay::Request { .. })
            | SessionMessage::Renewal(RenewalMessage::Answer { .. })
            | SessionMessage::Silence(SilenceMessage::Marks(_))
            | SessionMessage::Transfer(
                TransferMessage::Offer | TransferMessage::Resumed(..) | TransferMessage::Digest(_),
            ) => Class::ToPeer,

            SessionMessage::BroadcastResult(_)
            | SessionMessage::Evidence(_)
            | SessionMessage::SeedsChanged(_)
            | SessionMessage::Overlay(_)
            | SessionMessage::Progress(_)
            | SessionMessage::Past(_)
            | SessionMessage::Revocation(_)
            | SessionMessage::Upgraded(_)
            | SessionMessage::Reports(_)
            | SessionMessage::Backup(_)
            | SessionMessage::Outages(_)
            | SessionMessage::Failures(_)
            | SessionMessage::ShardGroups(_)
            | SessionMessage::Tokens(_)
            | SessionMessage::TokenRecord(TokenRecordMessage::Answer(_) | TokenRecordMessage::Kept(_))
            | SessionMessage::Capacity(_)
            | SessionMessage::Exit(ExitMessage::Witness(_))
            | SessionMessage::Renewal(RenewalMessage::Summaries(_))
            | SessionMessage::History(HistoryMessage::Answer(_))
            | SessionMessage::State(StateMessage::Digest { .. })
            | SessionMessage::Silence(SilenceMessage::Tolerances(_))
            | SessionMessage::Problems(ProblemMessage::List(_))
            | SessionMessage::Holder(HolderMessage::List(_))
            | SessionMessage::Program(ProgramMessage::OfCandidacies(_) | ProgramMessage::Waiting(_))
            | SessionMessage::Operator(
                OperatorMessage::Permit(_) | OperatorMessage::Drains(_) | OperatorMessage::Queues(_),
            ) => Class::ToObserver,
        }
    }
}
