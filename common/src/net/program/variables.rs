//! Reads environment variables as Compose, Helm and env files write them.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

/// The variables whose value is a path or has paths in it.
const PATH_VARIABLES: [&str; 9] = [
    "COTERIE_CONFIG",
    "COTERIE_DATA_DIR",
    "COTERIE_HOSTS_FILE",
    "COTERIE_HTTP_TOKEN",
    "COTERIE_KEY_FILE",
    "COTERIE_LOG_FILE",
    "COTERIE_ON_DEATH_FILE",
    "COTERIE_TEMPLATE",
    "COTERIE_TOKEN_FILE",
];

/// Returns the value of the variable `name` without surrounding white space. An empty variable counts as unset.
pub fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    std::env::var_os(&name).and_then(|value| trimmed(name.as_ref(), value))
}

/// Removes surrounding white space, such as the CR of a Windows env file. Returns `None` if nothing remains.
pub(super) fn trimmed(name: &OsStr, value: OsString) -> Option<OsString> {
    if keeps_white_space(name, &value) {
        return Some(value);
    }
    let value = value.to_str().map(|text| text.trim().into()).unwrap_or(value);
    Some(value).filter(|value| !value.is_empty())
}

/// Whether `value` names an existing path that begins or ends with white space.
///
/// Earlier releases took such a value literally. Without the white space, a seed would start on an empty directory.
pub fn keeps_white_space(name: &OsStr, value: &OsStr) -> bool {
    let Some(value) = value.to_str() else { return false };
    let mut paths = value.split([',', ':']).chain([value]);
    PATH_VARIABLES.iter().any(|known| name == *known) && paths.any(|path| path.trim() != path && exists(path))
}

/// Whether a path matches `pattern`, in which placeholders such as `{port}` stand for any text.
fn exists(pattern: &str) -> bool {
    let mut found = vec![PathBuf::from(".")];
    for part in Path::new(pattern) {
        let text = part.to_string_lossy();
        found = match text.split_once('{').zip(text.rsplit_once('}')) {
            None => found.iter().map(|directory| directory.join(part)).collect(),
            Some(((start, _), (_, end))) => {
                let fits = |name: &str| name.starts_with(start) && name.ends_with(end);
                let entries =
                    found.iter().filter_map(|directory| directory.read_dir().ok()).flatten().flatten();
                entries
                    .filter(|entry| fits(&entry.file_name().to_string_lossy()))
                    .map(|entry| entry.path())
                    .collect()
            }
        };
    }
    found.iter().any(|path| path.exists())
}

/// Returns the items of a list without surrounding white space, and omits the empty ones.
pub fn list_items(list: &str, separator: char) -> Vec<&str> {
    list.split(separator).map(str::trim).filter(|item| !item.is_empty()).collect()
}
