//! Finds or builds the `coterie` program that the benchmarks measure.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, io};

use coterie_local_cluster::Layout;

/// The variable that names the program. The tests read it too.
pub(crate) const VARIABLE: &str = "COTERIE_TESTED_PROGRAM";

/// Returns the program in [`VARIABLE`], or else the one beside this program. Under Cargo, the first call builds the
/// latter, so that a benchmark never measures outdated code.
pub(crate) fn program() -> io::Result<PathBuf> {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    if let Some(program) = PROGRAM.get() {
        return Ok(program.clone());
    }
    let program = match env::var_os(VARIABLE).filter(|path| !path.is_empty()) {
        Some(path) => std::path::absolute(path)?,
        None => {
            let beside = env::current_exe()?.with_file_name(format!("coterie{}", env::consts::EXE_SUFFIX));
            if let Some((cargo, directory)) = env::var_os("CARGO").zip(beside.parent()) {
                build(&cargo, directory.file_name().unwrap_or_default())?;
            }
            beside
        }
    };
    if !program.is_file() {
        return Err(io::Error::other(format!(
            "there is no program at {}; set {VARIABLE} to a coterie program, or unset it and run `cargo benchmark`",
            program.display()
        )));
    }
    Ok(PROGRAM.get_or_init(|| program).clone())
}

/// Returns a layout that runs the measured program on free loopback ports.
pub(crate) fn layout(seeds: usize, peers: usize) -> io::Result<Layout> {
    Ok(Layout { program: program()?, ..Layout::for_current_exe(seeds, peers)? })
}

/// Builds the program with the profile whose output is in `directory`.
fn build(cargo: &OsStr, directory: &OsStr) -> io::Result<()> {
    let profile = if directory == "debug" { OsStr::new("dev") } else { directory };
    let mut command = Command::new(cargo);
    command.args(["build", "--package", "coterie-cli", "--profile"]).arg(profile);
    // Some build scripts watch the variables that `cargo run` sets, and would cause another build after each change.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }
    let status = command.status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("cannot build coterie: {status}"))) }
}
