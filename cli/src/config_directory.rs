//! The directories in which the operator commands look for a seed list and a credential, after the current one.

use std::env;
use std::path::{Path, PathBuf};

pub(crate) use coterie_common::net::token_file::JOIN_TOKEN;

/// The name of the seed list in such a directory.
pub(crate) const SEED_LIST: &str = "seeds.csv";

/// The name of a person's token.
pub(crate) const OPERATOR_TOKEN: &str = "operator.token";

/// The directory of the packaged units.
const HOST_DIRECTORY: &str = "/etc/coterie";

/// Returns the user's directory, and then the host's.
pub(crate) fn all() -> impl Iterator<Item = PathBuf> {
    let absolute = |path: PathBuf| path.is_absolute().then_some(path);
    let of_user = env::var_os("XDG_CONFIG_HOME")
        .and_then(|path| absolute(path.into()))
        .or_else(|| Some(absolute(env::home_dir()?)?.join(".config")));
    of_user.map(|path| path.join("coterie")).into_iter().chain(absolute(HOST_DIRECTORY.into()))
}

/// Returns the seed lists that exist in those directories.
pub(crate) fn seed_lists() -> impl Iterator<Item = PathBuf> {
    all().map(|directory| directory.join(SEED_LIST)).filter(|file| file.exists())
}

/// Returns the file `name` beside `list`, if this user can read it. An operator's token counts only in such a directory.
pub(crate) fn token_beside(list: &Path, name: &str) -> Option<PathBuf> {
    let file = list.with_file_name(name);
    let applies = name == JOIN_TOKEN || seed_lists().any(|usual| usual == list);
    (applies && file.is_file() && std::fs::File::open(&file).is_ok()).then_some(file)
}
