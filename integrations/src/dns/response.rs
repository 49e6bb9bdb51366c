//! Encodes a response record by record, so that no record is built that the size limit would then discard.

use std::net::IpAddr;

use hickory_server::proto::ProtoError;
use hickory_server::proto::op::{Edns, Header, HeaderCounts, Metadata, Query, ResponseCode};
use hickory_server::proto::rr::{DNSClass, Name, RData, Record};
use hickory_server::proto::serialize::binary::{BinEncodable, BinEncoder};

/// The time for which a resolver may cache a record or its absence. Any other value would delay the news of a death.
pub(super) const TTL_SECONDS: u32 = 0;

/// A compressed name that points at the question, which follows the header's 12 bytes.
///
/// hickory compresses only the first 120 names of a message. With this pointer, 1,000 SRV records fit into one.
const QUESTION_POINTER: u16 = 0xC000 | 12;

/// The size of an OPT record without options.
const OPT_BYTES: usize = 11;

/// A response in the making. Add the sections in order: answers, authorities, additional records.
pub(super) struct Response<'a> {
    encoder: BinEncoder<'a>,
    header: Header,
    edns: Option<Edns>,
    /// The size that the message may have before its OPT record.
    bytes_max: usize,
    /// The target of the last CNAME record, to which further answers belong.
    alias: Option<Name>,
    pub(super) client: IpAddr,
}

/// A place between two answers.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    offset: usize,
    answers: u16,
}

impl<'a> Response<'a> {
    /// Starts the response to `request` in `buffer`. The question keeps the case in which it was asked.
    pub(super) fn new(
        buffer: &'a mut Vec<u8>,
        request: &Metadata,
        question: Option<&Query>,
        edns: Option<Edns>,
        bytes_max: u16,
        client: IpAddr,
    ) -> Result<Self, ProtoError> {
        let counts = HeaderCounts { queries: u16::from(question.is_some()), ..HeaderCounts::default() };
        let header = Header { metadata: Metadata::response_from_request(request), counts };
        let mut encoder = BinEncoder::new(buffer);
        header.emit(&mut encoder)?;
        if let Some(question) = question {
            question.emit(&mut encoder)?;
        }
        let bytes_max = usize::from(bytes_max) - if edns.is_some() { OPT_BYTES } else { 0 };
        Ok(Response { encoder, header, edns, bytes_max, alias: None, client })
    }

    /// Adds a record for the question's name, or for its alias after a CNAME record. If the record does not fit, sets the
    /// truncation flag and returns `false`.
    pub(super) fn add_answer(&mut self, data: &RData) -> bool {
        let alias = self.alias.clone();
        let fits = self.append(|encoder| {
            match &alias {
                Some(alias) => alias.emit(encoder)?,
                None => encoder.emit_u16(QUESTION_POINTER)?,
            }
            data.record_type().emit(encoder)?;
            DNSClass::IN.emit(encoder)?;
            encoder.emit_u32(TTL_SECONDS)?;
            let place = encoder.place::<u16>()?;
            data.emit(encoder)?;
            let length = encoder.len_since_place(&place) as u16;
            place.replace(encoder, length)
        });
        if let RData::CNAME(target) = data {
            self.alias = Some(target.0.clone());
        }
        self.header.counts.answers += u16::from(fits);
        self.header.metadata.truncation |= !fits;
        fits
    }

    /// Adds an authority record. If it does not fit, sets the truncation flag.
    pub(super) fn add_authority(&mut self, name: Name, data: RData) {
        let fits = self.append(|encoder| Record::from_rdata(name, TTL_SECONDS, data).emit(encoder));
        self.header.counts.authorities += u16::from(fits);
        self.header.metadata.truncation |= !fits;
    }

    /// Adds an additional record, and returns whether it fits. Omitting one is no truncation (RFC 2181, section 9).
    pub(super) fn add_additional(&mut self, name: Name, data: RData) -> bool {
        let fits = self.append(|encoder| Record::from_rdata(name, TTL_SECONDS, data).emit(encoder));
        self.header.counts.additionals += u16::from(fits);
        fits
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { offset: self.encoder.offset(), answers: self.header.counts.answers }
    }

    /// Removes the answers after `mark`. The truncation flag stays.
    pub(super) fn rewind(&mut self, mark: Mark) {
        self.encoder.set_offset(mark.offset);
        self.encoder.trim();
        self.header.counts.answers = mark.answers;
    }

    pub(super) fn has_alias(&self) -> bool {
        self.alias.is_some()
    }

    pub(super) fn has_answers(&self) -> bool {
        self.header.counts.answers > 0
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.header.metadata.truncation
    }

    /// Runs `emit`, and undoes it if the message becomes too large.
    fn append(&mut self, emit: impl FnOnce(&mut BinEncoder<'a>) -> Result<(), ProtoError>) -> bool {
        let start = self.encoder.offset();
        let fits = emit(&mut self.encoder).is_ok() && self.encoder.offset() <= self.bytes_max;
        if !fits {
            self.encoder.set_offset(start);
            self.encoder.trim();
        }
        fits
    }

    /// Completes the message.
    pub(super) fn finish(mut self, code: ResponseCode) -> Result<(), ProtoError> {
        if let Some(mut edns) = self.edns {
            edns.set_rcode_high(code.high());
            Record::from(&edns).emit(&mut self.encoder)?;
            self.header.counts.additionals += 1;
        }
        self.header.metadata.response_code = code;
        self.header.metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        self.encoder.set_offset(0);
        self.header.emit(&mut self.encoder)
    }
}
