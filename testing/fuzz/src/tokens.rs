//! Fuzzes the token parser. A token that parses has one canonical form, and no change to a signed token verifies.

use std::sync::{Arc, LazyLock};

use coterie_common::base::limits::SCOPE_BYTES_MAX;
use coterie_common::base::log_event::{hex, unhex};
use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::{OperatorRights, Restriction, Rights, SecretKey, Timestamp, Token};

use crate::scopes;
use crate::stream::Stream;

/// An upper bound on the size of the fields that every token has.
const HEAD_BYTES_MAX: usize = 128;

static KEY: LazyLock<SecretKey> = LazyLock::new(|| SecretKey::from_bytes([1; 32]));

pub(crate) fn target(input: &[u8]) {
    check_binary(input);
    // A token file may have white space around the text.
    if let Ok(text) = std::str::from_utf8(input).map(str::trim) {
        match unhex(text) {
            Some(bytes) => drop(check_binary(&bytes)),
            None => assert!(text.parse::<Token>().is_err(), "{text:?} is not hexadecimal, but it parses"),
        }
    }
    // The input also chooses a signed token, and a change to its bytes.
    let mut stream = Stream::new(input);
    let (at, change) = (usize::from(stream.byte()) << 8 | usize::from(stream.byte()), stream.below(4));
    let byte = stream.byte();
    let token = signed(&mut stream);
    let mut bytes = to_bytes(&token);
    assert_eq!(check_binary(&bytes).as_ref(), Some(&token));
    let at = at % bytes.len();
    match change {
        0 => bytes.insert(at, byte),
        1 => drop(bytes.remove(at)),
        2 => bytes.truncate(at),
        _ => bytes[at] = byte,
    }
    let stripped = Token { restriction: None, ..token.clone() };
    for changed in check_binary(&bytes).into_iter().chain([stripped]).filter(|changed| *changed != token) {
        assert!(!changed.has_valid_signature(), "a changed token verifies: {}", hex(&to_bytes(&changed)));
        assert_ne!(changed.id(), token.id());
    }
}

/// Generates a token with a valid signature. Its restriction may be invalid.
fn signed(stream: &mut Stream<'_>) -> Token {
    let uses = [0, 1, 251, Token::REUSABLE][stream.below(4) as usize];
    let until = Timestamp::from_micros(u64::from(stream.byte()) << stream.below(57));
    let token = Token::signed(&KEY, stream.below(256), until, uses);
    match restriction(stream) {
        Some(restriction) => token.restricted(&KEY, restriction),
        None => token,
    }
}

pub(crate) fn restriction(stream: &mut Stream<'_>) -> Option<Restriction> {
    let rights = match stream.below(8) {
        0 => return None,
        1 => match stream.below(8) {
            0..4 => Rights::ReadOnly,
            bits => Rights::Operator(OperatorRights {
                may_back_up: bits & 1 != 0,
                may_drain: bits & 2 != 0,
                team: (stream.below(2) == 0).then(|| scopes::word(stream)),
            }),
        },
        _ => Rights::Scoped(Arc::new(scopes::scope(stream))),
    };
    Some(Restriction { name: (stream.below(2) == 0).then(|| scopes::word(stream)), rights })
}

/// Decodes `bytes` in binary and in text form, and returns the result of the first.
fn check_binary(bytes: &[u8]) -> Option<Token> {
    let parsed = hex(bytes).parse::<Token>().ok();
    let Ok(token) = from_bytes::<Token>(bytes) else {
        assert_eq!(parsed, None);
        return None;
    };
    // The decoder accepts integers that are longer than necessary, and maps in any order. The signature and the ID
    // cover the canonical bytes. Those are never longer, which bounds the memory that an input can take.
    let canonical = to_bytes(&token);
    assert!(canonical.len() <= bytes.len(), "{} grows to {}", hex(bytes), hex(&canonical));
    assert_eq!(from_bytes::<Token>(&canonical).ok().map(|again| to_bytes(&again)).as_ref(), Some(&canonical));
    assert_eq!(token.to_string(), hex(&canonical));
    // Only the text form checks the restriction. The seeds check that of a decoded token.
    let is_valid = token.restriction.as_ref().is_none_or(|restriction| restriction.check().is_ok());
    assert_eq!(parsed.as_ref(), is_valid.then_some(&token));
    assert!(token.operator().is_none() || !token.can_join());
    assert!(!is_valid || canonical.len() <= HEAD_BYTES_MAX + SCOPE_BYTES_MAX);
    Some(token)
}
