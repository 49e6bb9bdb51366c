//! Generates the messages about exits and token records. Random bytes rarely decode as one of them.

use coterie_common::wire::message::{
    ClusterId, ExitMessage, ExitReport, ExitStatement, ForwardedRequest, MeshMessage, Note, SeedChange,
    SessionMessage, TokenRecordMessage, Witness,
};
use coterie_common::{Extensions, MemberId, Message, RunId, SecretKey, Timestamp, Token};

use crate::stream::Stream;
use crate::{elections, tokens};

/// Returns the key of a seed or member of the `registry` target.
pub(crate) fn key_of(number: u64) -> SecretKey {
    SecretKey::from_bytes([number as u8 + 1; 32])
}

/// Generates a token of one of three seeds. There are few without a restriction, so that entries name the same one.
pub(crate) fn token(stream: &mut Stream<'_>) -> Token {
    let (key, number) = (key_of(stream.below(3)), stream.below(3));
    let uses = [0, 1, 2, Token::REUSABLE][stream.below(4) as usize];
    let token = Token::signed(&key, number, Timestamp::from_micros(1), uses);
    match tokens::restriction(stream) {
        Some(restriction) => token.restricted(&key, restriction),
        None => token,
    }
}

/// Generates the note that records a token.
pub(crate) fn note(stream: &mut Stream<'_>) -> Box<Note> {
    let token = token(stream);
    Box::new(Note::of_token(token.id(), token.record()))
}

pub(crate) fn witness(stream: &mut Stream<'_>, member: MemberId) -> Witness {
    [Witness::Supervisor, Witness::Peer(member.address), Witness::Successor(member.address)]
        [stream.below(3) as usize]
}

/// Generates a report about `member`. It may be unsigned, or belong to another cluster.
pub(crate) fn report(stream: &mut Stream<'_>, member: MemberId) -> Box<ExitReport> {
    let cluster = ClusterId([1 + u8::from(stream.below(4) == 3); 16]);
    let statement = match stream.below(4) {
        0 => ExitStatement::new(cluster, member, &key_of(0)),
        run => ExitStatement {
            cluster,
            member,
            run_id: RunId(run),
            proof: None,
            extensions: Extensions::default(),
        },
    };
    Box::new(ExitReport::new(statement, witness(stream, member)))
}

pub(crate) fn message(stream: &mut Stream<'_>) -> Message {
    let member = elections::member(stream);
    Message::Session(match stream.below(9) {
        0 => SessionMessage::Exit(ExitMessage::Report(report(stream, member))),
        1 => SessionMessage::Exit(ExitMessage::WitnessRequest(member)),
        2 => SessionMessage::Exit(ExitMessage::Witness(Some(witness(stream, member)))),
        3 => SessionMessage::TokenRecord(TokenRecordMessage::Request(Box::new(token(stream)))),
        4 => SessionMessage::TokenRecord(TokenRecordMessage::Answer(Ok(()))),
        5 => SessionMessage::TokenRecord(TokenRecordMessage::Kept(vec![token(stream).id()])),
        6 => SessionMessage::ChangeSeeds(SeedChange::RemoveKeepingTokens(member.address.to_string())),
        7 => return Message::Mesh(MeshMessage::Exit(report(stream, member))),
        _ => {
            let forwarded = ForwardedRequest::Note(note(stream));
            return Message::Mesh(MeshMessage::Request { number: stream.below(4), forwarded });
        }
    })
}
