//! The messages that nodes exchange, and their encodings.

pub mod codec;
pub mod compression;
pub mod fragment;
pub mod frame;
pub mod json;
pub mod message;
pub mod transfer;
