//! The messages with which a witness reports that a member's process has ended.
//!
//! A member signs an *exit statement* in advance, and gives it to a *witness* on its host. The witness keeps it secret
//! until its kernel proves that the member's process has ended. `docs/internals/design/exits.md` has the rules.
//!
//! The programs of a peer can work after its exit, so such a peer signs a *bequest* instead. That lets its successor inherit
//! their work. It ends the wait for the peer's lease only if the log shows that no program holds any.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ClusterId;
use crate::base::log_event::unhex;
use crate::{Address, Extensions, Incarnation, MemberId, Proof, RunId, SecretKey};

/// A member's statement that one of its runs has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatement {
    /// The member's cluster.
    pub cluster: ClusterId,
    /// The member.
    pub member: MemberId,
    /// The member's run ID.
    pub run_id: RunId,
    /// The signature by the key of that run ID. A member of an insecure cluster may have no key.
    pub proof: Option<Proof>,
    /// Optional fields.
    pub extensions: Extensions,
}

impl ExitStatement {
    /// Returns the statement of `member`, which runs with `key`.
    pub fn new(cluster: ClusterId, member: MemberId, key: &SecretKey) -> Self {
        Self::signed(RUN_HAS_ENDED, cluster, member, key)
    }

    /// Returns the bequest of `member`, which runs with `key`. No seed accepts it as an ordinary statement.
    pub fn bequest(cluster: ClusterId, member: MemberId, key: &SecretKey) -> Self {
        Self::signed(PEER_HAS_ENDED, cluster, member, key)
    }

    fn signed(claim: &str, cluster: ClusterId, member: MemberId, key: &SecretKey) -> Self {
        let proof = Some(Proof::new(key, signed_text(claim, cluster, member).as_bytes()));
        let run_id = key.public().run_id(member.address);
        ExitStatement { cluster, member, run_id, proof, extensions: Extensions::default() }
    }

    /// Returns whether the key of the run ID has signed the statement. An insecure cluster accepts an unsigned one.
    pub fn is_authentic(&self, is_secure: bool) -> bool {
        self.proves(RUN_HAS_ENDED) || !is_secure && self.proof.is_none()
    }

    /// Returns whether the key of the run ID has signed the statement as a bequest.
    pub fn is_bequest(&self) -> bool {
        self.proves(PEER_HAS_ENDED)
    }

    fn proves(&self, claim: &str) -> bool {
        let text = signed_text(claim, self.cluster, self.member);
        self.proof.is_some_and(|it| it.signer(self.member.address, text.as_bytes()) == Some(self.run_id))
    }
}

const RUN_HAS_ENDED: &str = "this run has ended";
const PEER_HAS_ENDED: &str = "this peer has ended before its programs";

/// Returns the text that a member signs. It is not binary, because members in other languages build it too.
fn signed_text(claim: &str, cluster: ClusterId, member: MemberId) -> String {
    format!("coterie: {claim} {} {} {}", cluster.to_hex(), member.address, member.incarnation)
}

/// Formats the statement as one line: `CLUSTER ADDRESS INCARNATION RUN_ID [PROOF]`. The numbers are decimal.
impl fmt::Display for ExitStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MemberId { address, incarnation } = self.member;
        write!(f, "{} {address} {incarnation} {}", self.cluster.to_hex(), self.run_id.0)?;
        self.proof.map_or(Ok(()), |proof| write!(f, " {proof}"))
    }
}

impl FromStr for ExitStatement {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let mut words = text.split(' ');
        let mut parse = || {
            let cluster = ClusterId(unhex(words.next()?)?.try_into().ok()?);
            let address = words.next()?.parse().ok()?;
            let member = MemberId { address, incarnation: Incarnation(words.next()?.parse().ok()?) };
            let run_id = RunId(words.next()?.parse().ok()?);
            let proof = words.next().map(str::parse).transpose().ok()?;
            let statement =
                ExitStatement { cluster, member, run_id, proof, extensions: Extensions::default() };
            words.next().is_none().then_some(statement)
        };
        parse().ok_or("expected CLUSTER ADDRESS INCARNATION RUN_ID [PROOF]")
    }
}

/// The process that has seen a member's exit. It names itself, so only the history and the logs use the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Witness {
    /// The supervisor of `coterie lead`, or `coterie up` for one of its peers.
    Supervisor,
    /// The peer at this address, to whose socket the member was connected.
    Peer(Address),
    /// The peer at this address, which was started on the member's state directory.
    Successor(Address),
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Witness::Supervisor => f.write_str("its supervisor"),
            Witness::Peer(address) => write!(f, "the peer {address} on its host"),
            Witness::Successor(address) => write!(f, "its successor {address}"),
        }
    }
}

/// A witness's report that the process behind a statement has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitReport {
    /// The member's statement.
    pub statement: ExitStatement,
    /// The sender.
    pub witness: Witness,
    /// Optional fields.
    pub extensions: Extensions,
}

impl ExitReport {
    /// Creates the report of `witness`.
    pub fn new(statement: ExitStatement, witness: Witness) -> Self {
        ExitReport { statement, witness, extensions: Extensions::default() }
    }
}

/// A message about proved exits on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitMessage {
    /// Any client: reports an exit. The statement is its credential. It gets no answer, because the view shows the result.
    Report(Box<ExitReport>),
    /// Observer: asks which witness has proved the exit of this dead member.
    WitnessRequest(MemberId),
    /// Seed: answers `WitnessRequest`. `None` if the history names no witness.
    Witness(Option<Witness>),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement() -> ExitStatement {
        let member = MemberId { address: "[::1]:6001".parse().unwrap(), incarnation: Incarnation(7) };
        ExitStatement::new(ClusterId([0xab; 16]), member, &SecretKey::from_bytes([1; 32]))
    }

    #[test]
    fn text_round_trips_with_and_without_a_proof() {
        for statement in [statement(), ExitStatement { proof: None, ..statement() }] {
            assert_eq!(statement.to_string().parse(), Ok(statement));
        }
        let whole = statement().to_string();
        for text in ["", &whole[1..], &whole[..whole.len() - 2], &format!("{whole} more")] {
            assert!(text.parse::<ExitStatement>().is_err(), "{text}");
        }
    }

    #[test]
    fn signature_covers_the_cluster_the_member_and_the_run() {
        assert!(statement().is_authentic(true));
        let member = MemberId { incarnation: Incarnation(8), ..statement().member };
        for changed in [
            ExitStatement { cluster: ClusterId([0; 16]), ..statement() },
            ExitStatement { member, ..statement() },
            ExitStatement { run_id: RunId(1), ..statement() },
        ] {
            assert!(!changed.is_authentic(true) && !changed.is_authentic(false), "{changed}");
        }
    }

    #[test]
    fn bequest_and_statement_cannot_stand_for_each_other() {
        let ExitStatement { cluster, member, .. } = statement();
        let bequest = ExitStatement::bequest(cluster, member, &SecretKey::from_bytes([1; 32]));
        assert!(bequest.is_bequest() && !bequest.is_authentic(true) && !bequest.is_authentic(false));
        assert!(!statement().is_bequest() && !ExitStatement { proof: None, ..bequest }.is_bequest());
    }

    #[test]
    fn only_an_insecure_cluster_accepts_an_unsigned_statement() {
        let unsigned = ExitStatement { proof: None, ..statement() };
        assert!(unsigned.is_authentic(false) && !unsigned.is_authentic(true));
    }
}
