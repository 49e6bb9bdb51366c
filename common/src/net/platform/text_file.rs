//! Reads a text file as the editors and shells of any system save it.

use std::io::{self, Read};
use std::path::Path;

use crate::base::text::decode;

/// The maximum size of a text file, in bytes. It stops a wrong path, such as that of a device, from filling the memory.
const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads `file` as UTF-8, or as UTF-16 with a byte order mark, and removes the mark. An error does not name the file.
pub fn read_text(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(TEXT_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > TEXT_FILE_BYTES_MAX {
        let problem = format!("the file is larger than {} MiB; check the path", TEXT_FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, format!("the file {error}"));
    Ok(decode(&bytes).map_err(invalid)?.into_owned())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn endless_file_is_rejected() {
        assert_eq!(read_text(Path::new("/dev/zero")).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
