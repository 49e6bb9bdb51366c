//! Reads stdin without disturbing a shell's job control.
//!
//! The kernel stops a background job that reads its terminal. A stopped peer misses its pings and is removed.

use std::io::{self, Read};

/// Stdin. If it is the controlling terminal, a read waits until this process is the foreground job.
#[derive(Clone, Copy, Debug)]
pub struct ForegroundStdin;

impl Read for ForegroundStdin {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        #[cfg(unix)]
        wait_for_input()?;
        io::stdin().read(buffer)
    }
}

/// Returns whether stdin is the controlling terminal and belongs to another job now.
pub fn is_in_background() -> bool {
    #[cfg(unix)]
    {
        rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp())
    }
    #[cfg(not(unix))]
    false
}

/// Waits until a terminal has input for this process. The wait must not happen in `read`, because Ctrl-Z and `bg` would
/// continue that call in the background.
#[cfg(unix)]
fn wait_for_input() -> io::Result<()> {
    use std::io::IsTerminal;

    use rustix::event::{PollFd, PollFlags, poll};

    /// The pause while the terminal's input belongs to another job.
    const BACKGROUND_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

    let stdin = io::stdin();
    while stdin.is_terminal() {
        rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None))?;
        if !is_in_background() {
            break;
        }
        crate::base::clock::sleep_thread(BACKGROUND_PAUSE);
    }
    Ok(())
}
