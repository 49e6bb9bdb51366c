//! Between a peer, or an observer, and a seed.
//!
//! ```text
//! peer                                   seed
//!   | Cluster(its own, or none) ----------> |   another one's? Close(OtherCluster)
//!   | <------------------ Cluster(its own)  |   at once, or when it knows
//!   | <---------------- SilenceMax(its own) |   so the peer speaks three times as often, at least
//!   | <--------------------- Leads(whether) |   so reports go to the leader itself
//!   | <-------------------- PingEvery(time) |   but no more often than that, where the seed has thousands of sessions
//!   | Register(candidate) ----------------> |   a ballot among the seeds, an entry in the log
//!   | <---- Registered(incarnation, roster) |
//!   | Open(member, epoch) ----------------> |   at the other seeds, and after a broken session
//!   | <------- Changes(previous, epoch, ..) |   pushed: one frame in flight, the rest coalesced
//!   | ChangesSince(epoch) ----------------> |   only when `previous` is above the peer's epoch
//!   | <------------- Changes or Whole       |
//!   | Hint, Report, Own, Neighbours ------> |
//!   | <------ Rejected, Dial, Say, Seeds    |
//!   | Ping, Pong                            |   the peer pings when it was quiet; 3 s of silence end it
//!   | <------------------------- Lease      |   with the Pong, where members have leases
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Cause, ClusterId, Evidence, Lease, LogPosition, OwnRequest, Revoked, SeedChange, SharedRoster};
use crate::{
    Address, Change, Ended, Epoch, Histogram, Incarnation, Life, Line, MemberId, Past, PublicKey, Refusal,
    Tags, Timestamp, Token, Wire,
};

/// One message of a session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SessionMessage {
    /// Peer: let me in.
    Register(Candidate),
    /// Seed: the answer to Register.
    Registered(Registration),
    /// Peer: I am this member, and have seen the view of this epoch.
    Open {
        /// Who opens the session.
        member: MemberId,
        /// Its life.
        life: Life,
        /// The epoch of its view.
        epoch: Epoch,
    },
    /// Observer: push me the views, I am no member.
    Observe {
        /// Whether the first view must be at least as new as everything answered before it was asked for.
        linearizable: bool,
    },
    /// Anybody: who is a member?
    ListRequest {
        /// Who asks, where it said so: it is left out of the answer.
        asker: Option<Address>,
    },
    /// Seed: these are.
    List(SharedRoster),
    /// Seed: this has changed since `previous`.
    Changes {
        /// The epoch up to which this session was told before.
        previous: Epoch,
        /// The epoch to which these changes lead.
        epoch: Epoch,
        /// What changed, in the order of the log.
        changes: Vec<Change>,
    },
    /// Peer: I missed something; my view is of this epoch.
    ChangesSince(Epoch),
    /// Seed: the whole view, for who cannot be brought up to date by changes.
    Whole {
        /// The members.
        roster: SharedRoster,
        /// The lives that ended lately and how.
        ended: Vec<Ended>,
    },
    /// Peer: I have begun to suspect this one; probe it while the jury does.
    Hint {
        /// Whom.
        suspect: MemberId,
        /// Why.
        cause: Cause,
    },
    /// Peer: the jury found this one dead, or could not decide.
    Report(DeathReport),
    /// Seed: the seeds did not; leave it alone for a while.
    Rejected {
        /// The one reported.
        dead: MemberId,
        /// Why.
        refusal: Refusal,
    },
    /// Peer: I am going, or want to carry other tags.
    Own(OwnRequest),
    /// Seed: you cannot carry those tags.
    TagsRefused {
        /// Which.
        tags: Tags,
        /// Why.
        refusal: Refusal,
    },
    /// Peer: these are my links now.
    Neighbours(Links),
    /// Seed: the overlay has come apart; dial this one.
    Dial(Address),
    /// Observer: have this said. Seed to peer: say this.
    Say {
        /// What.
        content: Bytes,
        /// On whose behalf.
        via: String,
    },
    /// Seed: the answer to an observer's Say: the peer that it was handed to, or why to nobody.
    Said(Result<Address, String>),
    /// Observer: is that one still a member? Answered by what is at least as new as everything that was answered before
    /// it was asked.
    Confirm(MemberId),
    /// Seed: it is at this epoch, or it is not.
    Confirmed {
        /// Who was asked about.
        member: MemberId,
        /// The epoch of the view that says so.
        epoch: Epoch,
        /// Whether it is.
        is_member: bool,
    },
    /// Observer: how was this death found?
    EvidenceRequest(MemberId),
    /// Seed: so; or it is too long ago.
    Evidence(Option<Box<Evidence>>),
    /// Seed: these are the seeds, in place of those you were told of before.
    Seeds {
        /// The entry since which they are: of two tales the one of the later entry is the newer.
        since: u64,
        /// Their addresses.
        seeds: Vec<String>,
        /// Their keys, by the addresses; none in an open cluster.
        keys: BTreeMap<String, PublicKey>,
    },
    /// Observer: change the seeds.
    ChangeSeeds(SeedChange),
    /// Seed: the answer to ChangeSeeds: it is in the log, or why it is not.
    SeedsChanged(Result<(), Refusal>),
    /// Observer: how are you?
    StatusRequest,
    /// Seed: so.
    Status(Box<SeedStatus>),
    /// The first frame in both directions: of which cluster the sender is. All else that is said on this connection is
    /// about that cluster, so no number of one log is held against one of another's. A peer that is no member yet names
    /// none; a seed answers as soon as it knows. JSON programs and observers may do without.
    Cluster(Option<ClusterId>),
    /// Seed: I give the session up after so long a silence. Told once, with the cluster: the two ends may have been
    /// started with different patience, and who is silent has to know what the other end bears.
    SilenceMax(Duration),
    /// Seed: I have so many sessions that a ping in this time is enough. Both ends bear three such times of silence, if
    /// that is longer than what they bear anyway. Told with the answer to a ping, again when it has changed much.
    PingEvery(Duration),
    /// Seed: I lead, or no longer. Told with the answer to a ping, when it has changed: what is reported to the leader
    /// need not be passed on.
    Leads(bool),
    /// Observer: who is linked with whom?
    OverlayRequest,
    /// Seed: these members tell of these links, as far as it has heard; a leader hears of all. Comes in parts, of which
    /// the last is empty.
    Overlay(Vec<(Address, Vec<Address>)>),
    /// Observer: how far are your members?
    ProgressRequest,
    /// Seed: so far are these members, who hold sessions here. Comes in parts, of which the last is empty.
    Progress(Vec<MemberProgress>),
    /// Peer: so unwell I am by my own measure: from 1, well, to 8. Told with a ping, when it has changed.
    Unwell(u32),
    /// Observer: what do you remember of the epochs before?
    PastRequest,
    /// Seed: this, the oldest first. Comes in parts, of which the last is empty.
    Past(Vec<Past>),
    /// Anybody: this is why I may ask. In a closed cluster a seed tells strangers nothing.
    Show(Box<Pass>),
    /// Operator: this one is to be let in no more.
    Revoke(Revoked),
    /// Seed: the answer to Revoke: so many seeds have yet to be told the same, or why it is not done.
    Revocation(Result<u32, Refusal>),
    /// Seed: the lease of this member.
    Lease(Lease),
}

/// How a member is, as the seed sees it that holds its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// Which member.
    pub address: Address,
    /// The epoch up to which it has taken what was pushed to it.
    pub epoch: Epoch,
    /// How unwell it is, as it says.
    pub unwell: u32,
}

/// Why somebody may ask a seed of a closed cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// It is the member at that address, by the key that its connection has proven.
    pub member: Option<Address>,
    /// It has what lets members in.
    pub token: Option<Token>,
}

/// Who wants to be a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Where it listens.
    pub address: Address,
    /// The life it drew; [`Life::NONE`] for a JSON program that names none.
    pub life: Life,
    /// How it speaks.
    pub wire: Wire,
    /// What it carries in the view.
    pub tags: Tags,
    /// What lets it into a closed cluster.
    pub token: Option<Box<Token>>,
}

impl Candidate {
    /// One of our own nodes, without tags and without a token.
    pub fn new(address: Address, life: Life) -> Self {
        Candidate { address, life, wire: Wire::Native, tags: Tags::new(), token: None }
    }
}

/// The answer to a registration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Registration {
    /// It is in the log.
    Admitted {
        /// The incarnation it was given.
        incarnation: Incarnation,
        /// The view of the seed that answers, which includes it.
        roster: SharedRoster,
    },
    /// It is not.
    Refused(Refusal),
}

/// The vote of one juror, a peer that probed a suspected member for the reporter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JurorVote {
    /// The member that voted.
    pub juror: MemberId,
    /// Whether the juror voted that the member is dead.
    pub dead: bool,
    /// When the reporter received the vote, on the reporter's clock.
    pub at: Timestamp,
}

/// A member's links, as it told them. Several seeds hear them and pass them on, one sooner than another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// Counts what this incarnation has told: of two tales the one with the higher number is the newer.
    pub number: u64,
    /// With whom.
    pub to: Vec<Address>,
}

/// A jury's result, as reported to a seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeathReport {
    /// Who is reported.
    pub dead: MemberId,
    /// When the reporter began to suspect it; a JSON program does not say.
    pub suspected: Option<Timestamp>,
    /// When the reporter made up its mind.
    pub timestamp: Timestamp,
    /// What made it suspect.
    pub cause: Cause,
    /// The votes of the jury, the reporter's own among them.
    pub votes: Vec<JurorVote>,
    /// Whether the jury could not decide, and the seeds have to.
    pub undecided: bool,
}

impl DeathReport {
    /// The line of the report about `dead`, at the peer that makes it and the seeds that hear it.
    pub fn line(&self, dead: MemberId, reporter: Address) -> Line {
        let ip = dead.address.ip();
        let port = dead.address.port();
        let time = self.timestamp.as_secs_f64();
        Line::new("DEAD_REPORT")
            .with("dead", dead.address)
            .with("incarnation", dead.incarnation)
            .with("reporter", reporter)
            .with("votes", self.votes.iter().filter(|v| v.dead).count())
            .with("report", format!("Dead Node:{ip}:{port}:{time:.6}:{}", reporter.ip()))
    }
}

/// How a seed is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SeedStatus {
    /// Its address as the list names it.
    pub seed: String,
    /// Its cluster; none as long as it is in none.
    pub cluster: Option<ClusterId>,
    /// All seeds of the cluster, and whether each has a vote.
    pub seeds: Vec<(String, bool)>,
    /// How many of those that vote can take part in what is decided, as this seed sees it.
    pub available: u64,
    /// The leader it knows of.
    pub leader: Option<String>,
    /// The term of its log.
    pub term: u64,
    /// The last entry it applied.
    pub applied: u64,
    /// The last entry that it has on disk, committed or not.
    pub last: LogPosition,
    /// The view it serves.
    pub epoch: Epoch,
    /// Members in it.
    pub members: u64,
    /// Sessions it holds.
    pub sessions: u64,
    /// Who seems dead to somebody: whom it probes for that, or, as the leader, has the seeds vote on.
    pub doubted: Vec<Address>,
    /// What it counts and measures of itself.
    pub numbers: SeedNumbers,
    /// For how long, since it started at most, it has not known what is decided: what it tells is as old, or older.
    /// None where it takes part.
    pub as_of: Option<Duration>,
    /// What is wrong, as it sees it: what, and for how long.
    pub troubles: Vec<(String, Duration)>,
}

/// What a seed counts and measures of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedNumbers {
    /// What it counted, by name.
    pub counters: Vec<(String, u64)>,
    /// How long what took, by name.
    pub measured: Vec<(String, Histogram)>,
    /// How unwell it is, by its own measure: from 1, well, to 8.
    pub health: u32,
    /// How many probes that doubts made are under way.
    pub probes: u64,
    /// Its clock when it answers, by which it tells when deaths were found.
    pub clock: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_reads_as_the_contract_says() {
        let dead = MemberId { address: "127.0.0.1:6003".parse().unwrap(), incarnation: Incarnation(7) };
        let juror = MemberId { address: "127.0.0.1:6001".parse().unwrap(), incarnation: Incarnation(5) };
        let report = DeathReport {
            dead,
            suspected: None,
            timestamp: Timestamp::from_micros(1_740_466_800_123_456),
            cause: Cause::ConnectionLost,
            votes: vec![JurorVote { juror, dead: true, at: Timestamp::default() }],
            undecided: false,
        };
        assert_eq!(
            report.line(dead, juror.address).body(),
            "DEAD_REPORT dead=127.0.0.1:6003 incarnation=7 reporter=127.0.0.1:6001 votes=1 \
             report=\"Dead Node:127.0.0.1:6003:1740466800.123456:127.0.0.1\""
        );
    }
}
