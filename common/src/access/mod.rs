//! Tokens, what they allow, and the log of refused requests.

pub mod denials;
pub mod scope;
pub mod token;
