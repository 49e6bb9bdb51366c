//! Turns the bytes of a file or a request into text, and parses JSON as people write it.
//!
//! Notepad adds a byte order mark, and `>` in Windows PowerShell writes UTF-16 with one. Line endings are left unchanged.

use std::borrow::Cow;

use jsonc_parser::ParseOptions;

/// Why bytes are not text. The message lacks its subject, such as "the file".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The bytes are not valid in their encoding.
    #[error("is not UTF-8 or UTF-16 text; save it as UTF-8")]
    Malformed,
    /// The text has the character NUL.
    #[error(
        "has zero bytes, like a workbook or UTF-16 without a byte order mark; save it as plain text in UTF-8"
    )]
    ZeroBytes,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match decode_lossy(bytes)? {
        (text, false) => Ok(text),
        (_, true) => Err(TextError::Malformed),
    }
}

/// Like [`decode`], but replaces malformed bytes with U+FFFD. Also returns whether it has replaced any.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Result<(Cow<'_, str>, bool), TextError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') { Err(TextError::ZeroBytes) } else { Ok((text, is_malformed)) }
}

/// Returns the syntax of a JSON file that people edit. It allows comments and trailing commas.
pub fn json_syntax() -> ParseOptions {
    ParseOptions { allow_missing_commas: false, ..ParseOptions::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "zoné 🦀\r\n";

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|order| text.encode_utf16().flat_map(order).collect())
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        let [little, big] = utf16(&marked);
        for bytes in [TEXT.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).unwrap(), TEXT, "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_rejected() {
        let [little, big] = utf16(TEXT);
        for bytes in [&little[..], &big, b"\xff\xfe\0\0a\0\0\0", b"PK\x03\x04\x14\0"] {
            assert_eq!(decode(bytes), Err(TextError::ZeroBytes), "{bytes:?}");
        }
        for bytes in [&b"zon\xe9"[..], b"\xff\xfea"] {
            assert_eq!(decode(bytes), Err(TextError::Malformed), "{bytes:?}");
        }
    }
}
