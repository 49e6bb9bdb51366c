//! Cleans up after a lab, however this process ends.
//!
//! A shell waits for the end of its stdin, which only this process holds, and then runs the cleanup script. It
//! therefore runs when a lab is dropped, when a test panics, and when the process is killed.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The marker file that makes the reaper keep a lab's files.
const KEPT: &str = "kept";

/// The shell code that waits for this process to end. A graceful end writes `done`. Otherwise a tool may still be
/// creating something, so the shell waits 2 s.
const WAIT: &str = r#"[ "$(cat)" = done ] || sleep 2"#;

const REMOVE_FILES: &str = r#"[ -e "$1/kept" ] || rm -rf -- "$1""#;

/// Runs a script when it is dropped or this process ends.
#[derive(Debug)]
pub struct Reaper {
    shell: Child,
}

impl Reaper {
    /// Starts a shell that will run `script`, with `files` as `$1`, and then remove `files`. The script must tolerate
    /// objects that are already gone. After an unexpected end, the shell first waits for running tools.
    pub fn new(script: &str, files: &Path) -> io::Result<Self> {
        let script = format!("{WAIT}\n{script}\n{REMOVE_FILES}");
        let shell = Command::new("sh")
            .args(["-c", &script, "sh"])
            .arg(files)
            // Ctrl-C signals the whole process group, and must not reach the reaper.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Reaper { shell })
    }
}

/// Marks a lab's files so that the reaper keeps them.
pub(super) fn keep_files(files: &Path) -> io::Result<()> {
    std::fs::write(files.join(KEPT), "")
}

impl Drop for Reaper {
    fn drop(&mut self) {
        if let Some(mut input) = self.shell.stdin.take() {
            let _ = input.write_all(b"done");
        }
        let _ = self.shell.wait();
    }
}
