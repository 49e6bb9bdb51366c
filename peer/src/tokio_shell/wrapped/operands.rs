//! Decides whether the words after `--` are a command.
//!
//! `--` may also stand anywhere in `[IP] PORT [CONFIG]`. The words after it are therefore a command only if the address
//! before it is complete, and they are not a single word that names the seed list.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::path::Path;

use coterie_common::net::Failure;
use coterie_common::net::options::parse_host_port;
use coterie_common::net::seed_source::SeedSource;
use coterie_supervision::child::{Launcher, check_program};

/// Returns the command in `operands`, which are the words after `--`. If they are none, moves them to `place`.
pub(in crate::tokio_shell) fn take_command(
    place: &mut Vec<String>,
    operands: Vec<OsString>,
) -> Result<Option<Launcher>, Failure> {
    let Some(first) = operands.first() else { return Ok(None) };
    if let Ok((_, config)) = parse_host_port(place)
        && !(config.is_empty() && operands.len() == 1 && is_seed_list(first))
    {
        return Launcher::new(operands).map(Some).map_err(Failure::usage);
    }
    let has_address = !place.is_empty();
    for word in &operands {
        let text = word.to_str().ok_or_else(|| Failure::usage(format!("{word:?} is not valid UTF-8")))?;
        place.push(text.to_owned());
    }
    if !has_address && parse_host_port(place).is_err() && check_program(first).is_ok() {
        let problem = "missing address; put it before `--`, as in `peer 127.0.0.1 6001 -- COMMAND`";
        return Err(Failure::usage(problem));
    }
    Ok(None)
}

/// Returns whether `word` names a seed list rather than a program.
fn is_seed_list(word: &OsStr) -> bool {
    let path = Path::new(word);
    let is_list = path.metadata().is_ok_and(|file| {
        if file.is_file() {
            // A line of a script, such as `sleep 100`, can look like a host and a port.
            !is_script(path) && SeedSource::File(path.to_owned()).load().is_ok()
        } else {
            // A pipe can be read only once, and is no program.
            !file.is_dir()
        }
    });
    // A list that is missing or invalid gets the error for a list.
    let is_named_as_list = path.extension().is_some_and(|end| end == "csv" || end == "txt" || end == "json");
    is_list || is_named_as_list && check_program(word).is_err()
}

fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}
