//! The text encodings in which editors, shells and spreadsheets save a seed list.

/// The encoding of a file. A byte order mark stays in the decoded text, so encoding that text restores the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
    /// Stands for every code page that extends ASCII. Hosts, ports and keys are ASCII, so the difference affects only
    /// text that is ignored.
    Latin1,
}

impl Encoding {
    /// Detects the encoding of `bytes`, and decodes them.
    pub(super) fn decode(bytes: &[u8]) -> Result<(Encoding, String), String> {
        let utf16 = |encoding, text: Result<String, _>| match text {
            Ok(text) if !text.contains('\0') => Ok((encoding, text)),
            Ok(_) | Err(_) => Err("is not UTF-8 or UTF-16 text; save it as UTF-8".to_owned()),
        };
        match bytes {
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
                Err("is a spreadsheet workbook or an archive; save the list as CSV".to_owned())
            }
            [0xff, 0xfe, ..] | [_, 0, ..] => utf16(Encoding::Utf16Le, String::from_utf16le(bytes)),
            [0xfe, 0xff, ..] | [0, ..] => utf16(Encoding::Utf16Be, String::from_utf16be(bytes)),
            _ => Ok(match std::str::from_utf8(bytes) {
                Ok(text) => (Encoding::Utf8, text.to_owned()),
                Err(_) => (Encoding::Latin1, bytes.iter().copied().map(char::from).collect()),
            }),
        }
    }

    /// Encodes `text`, which consists of decoded text and ASCII.
    pub(super) fn encode(self, text: &str) -> Vec<u8> {
        match self {
            Encoding::Utf8 => text.as_bytes().to_vec(),
            Encoding::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Encoding::Latin1 => text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect(),
        }
    }
}
