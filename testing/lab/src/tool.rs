//! Runs external commands.

use std::io;
use std::process::{Command, Stdio};

/// Runs a command and returns its trimmed stdout. An error contains the command line and its stderr.
pub fn run(tool: &str, args: &[&str]) -> io::Result<String> {
    let output = Command::new(tool).args(args).stdin(Stdio::null()).output();
    let failed = |reason: &str| io::Error::other(format!("{tool} {}: {}", args.join(" "), reason.trim()));
    let output = output.map_err(|e| failed(&e.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(failed(&String::from_utf8_lossy(&output.stderr)))
    }
}
