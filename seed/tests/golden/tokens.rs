//! The script commands and the output for join tokens. They need `given ... secure`.
//!
//! ```text
//! token=2 | token=2 expired | token=2 scoped=NAME        a reusable token that s0 has signed, by its number
//! token=2 operator                                       an operator's token
//! 1 register 6001 run_id=7 TOKEN                         a join with that token; `as=6001#4s` gives it that member's key
//! token-read TOKEN                                       a read by a client that is not a member
//! 1 present 6001#3 sequence=1 TOKEN                      a renewal; the member must be given as `6001#3s`
//! s1 renewal request 6001#3 sequence=1 TOKEN             a renewal that s1 passes on
//! s1 renewal yes 6001#3 ... | s1 renewal no 6001#3 ...   a vote on that renewal
//! 1 tokens                                               a request for the list of tokens
//! ```

use coterie_common::base::limits::REQUESTS_PER_SECOND;
use coterie_common::wire::message::{Renewal, RenewalBallotMessage, RenewalMessage};
use coterie_common::{OperatorRights, Rejection, Restriction, Rights, Token};

use super::*;

/// How long a token is valid. No script runs that long.
const VALID_FOR: Duration = Duration::from_secs(3_600);

pub(super) fn parse_token(words: Words<'_>) -> Token {
    let until = if words.has("expired") { STARTED } else { STARTED.after(VALID_FOR) };
    let token = Token::signed(&seed_key(0), words.number("token").unwrap(), until, Token::REUSABLE);
    let restriction = match words.key("scoped") {
        Some(name) => Restriction { name: Some(name.to_owned()), rights: Rights::Scoped(Arc::default()) },
        None if words.has("operator") => {
            Restriction { name: None, rights: Rights::Operator(OperatorRights::default()) }
        }
        None => return token,
    };
    token.restricted(&seed_key(0), restriction)
}

pub(super) fn parse_renewal(words: Words<'_>) -> Box<Renewal> {
    let (member, sequence) = (words.at(0), words.number("sequence").unwrap());
    Box::new(Renewal::new(&key(member), id(member), sequence, parse_token(words)))
}

pub(super) fn parse_ballot_message(from: SeedId, words: Words<'_>) -> RenewalBallotMessage {
    let renewal = parse_renewal(words.from(1));
    let vote = match words.at(0) {
        "request" => return RenewalBallotMessage::Request(renewal),
        "yes" => Some(Box::new(renewal.vote(ClusterId([0xab; 16]), &seed_key(from.0)))),
        "no" => None,
        other => panic!("unknown renewal message {other:?}"),
    };
    RenewalBallotMessage::Vote { member: renewal.member, sequence: renewal.sequence, vote }
}

fn show_result(result: &Result<(), Rejection>) -> String {
    result.as_ref().map_or_else(show::show_rejection, |()| "ok".to_owned())
}

pub(super) fn show_message(message: &RenewalMessage) -> String {
    match message {
        RenewalMessage::Answer { sequence, result } => {
            format!("renewal-answer {sequence} {}", show_result(result))
        }
        RenewalMessage::Summaries(tokens) => {
            let tokens: Vec<_> = tokens.iter().map(|(id, it)| format!("{id} {it:?}")).collect();
            format!("renewals {}", tokens.join(" & "))
        }
        RenewalMessage::Present(_) => panic!("a seed must not send {message:?}"),
    }
}

pub(super) fn show_ballot_message(message: &RenewalBallotMessage) -> String {
    let show =
        |kind: &str, member: MemberId, sequence: u64| format!("renewal {kind} {member} sequence={sequence}");
    match message {
        RenewalBallotMessage::Request(renewal) => show("request", renewal.member, renewal.sequence),
        RenewalBallotMessage::Proposal(renewal) => show("proposal", renewal.member, renewal.sequence),
        RenewalBallotMessage::Vote { member, sequence, vote } => {
            show(if vote.is_some() { "yes" } else { "no" }, *member, *sequence)
        }
        RenewalBallotMessage::Answer { member, sequence, result } => {
            format!("{} {}", show("answer", *member, *sequence), show_result(result))
        }
    }
}

#[test]
fn renewals_are_rate_limited() {
    let mut player = Player::new();
    player.play("given follower members=6001#3s sessions=1:6001#3s secure");
    player.play("at 2s");
    let present = "1 present 6001#3 sequence=1 token=2";
    for _ in 0..REQUESTS_PER_SECOND.get() {
        assert_eq!(player.play(present), ["to s1 renewal request 6001#3 sequence=1"]);
    }
    assert!(player.play(present).is_empty());
}
