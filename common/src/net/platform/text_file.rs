//! Reads a text file as the editors and shells of any system save it.
//!
//! Notepad adds a byte order mark, and `>` in Windows PowerShell writes UTF-16. Line endings are left unchanged.

use std::io::{self, Read};
use std::path::Path;

/// The maximum size of a text file, in bytes. It stops a wrong path, such as that of a device, from filling the memory.
const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads `file` as UTF-8 or UTF-16, without the byte order mark. An error does not name the file.
pub fn read_text(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(TEXT_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > TEXT_FILE_BYTES_MAX {
        let problem = format!("the file is larger than {} MiB; check the path", TEXT_FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    decode_text(&bytes)
}

/// Decodes UTF-8 or UTF-16, and removes the byte order mark. UTF-16 without a mark must start with an ASCII character.
fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => String::from_utf16le(bytes).ok(),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => String::from_utf16be(bytes).ok(),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    match text.filter(|text| !text.contains('\0')) {
        Some(text) => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        None => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is not UTF-8 or UTF-16 text; save it as UTF-8",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        let text = "zoné 🦀\r\n";
        for saved in [text.to_owned(), format!("\u{feff}{text}")] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [saved.as_bytes(), &little, &big] {
                assert_eq!(decode_text(bytes).unwrap(), text, "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected() {
        for bytes in [&b"zon\xe9"[..], b"\xff\xfea", b"\xff\xfe\0\0a\0\0\0"] {
            assert!(decode_text(bytes).unwrap_err().to_string().ends_with("save it as UTF-8"), "{bytes:?}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn endless_file_is_rejected() {
        assert_eq!(read_text(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
