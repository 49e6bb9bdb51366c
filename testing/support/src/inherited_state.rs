//! Resets the state that a test program inherits, so that no test depends on how it was started.
//!
//! The reset runs before `main`. It therefore covers nodes inside the test's process and every child process, and it
//! needs no lock, because there is only one thread. `.ci/inherited-state` checks it.

#![allow(unsafe_code, reason = "the standard library has no safe way to change this state")]

use std::os::fd::AsRawFd;

/// The variable that marks the children of a test. If a test runs its own program again, it has chosen that state.
const IS_RESET: &str = "TEST_STATE_IS_RESET";

/// The starts of the names of variables that the product, its libraries or a test's tools read. Lower case also counts.
const REMOVED: [&str; 13] = [
    "COTERIE_",
    "RUST_LOG",
    "NO_COLOR",
    "CLICOLOR",
    "COLUMNS",
    "LINES",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
    "JOURNAL_STREAM",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
];

/// The starts of the names of variables that configure the tests themselves.
const KEPT: [&str; 6] = [
    "COTERIE_IMAGE",
    "COTERIE_LOSS_SECONDS",
    "COTERIE_NEMESIS_",
    "COTERIE_OUTAGE_SECONDS",
    "COTERIE_PROGRAM_",
    "COTERIE_TEST",
];

/// The C runtime calls each function in this section before `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = reset;

extern "C" fn reset() {
    if std::env::var_os(IS_RESET).is_none() {
        reset_variables();
        reset_signals();
        reset_files();
    }
}

fn reset_variables() {
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        let is_in = |starts: &[&str]| starts.iter().any(|start| upper.starts_with(start));
        if is_in(&REMOVED) && !is_in(&KEPT) {
            // SAFETY: No other thread exists yet.
            unsafe { std::env::remove_var(name) };
        }
    }
    // SAFETY: No other thread exists yet.
    unsafe { std::env::set_var(IS_RESET, "1") };
}

/// Unblocks all signals, and restores their default actions. A shell cannot trap a signal that it inherits as ignored.
fn reset_signals() {
    let mut ignored_terminal = false;
    for signal in libc::SIGHUP..=libc::SIGSYS {
        // SAFETY: This installs no handler. For SIGKILL and SIGSTOP it fails without an effect.
        let was_ignored = unsafe { libc::signal(signal, libc::SIG_DFL) } == libc::SIG_IGN;
        ignored_terminal |= was_ignored && [libc::SIGHUP, libc::SIGINT].contains(&signal);
    }
    // SAFETY: A set of zeros is valid and empty, and it outlives the call.
    unsafe { libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut()) };
    if ignored_terminal {
        // Under `nohup` or `&`, the tests must still survive the terminal's signals. They leave the process group that
        // gets those signals, and end with cargo instead.
        // SAFETY: Neither call takes a pointer.
        unsafe {
            libc::setpgid(0, 0);
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong);
        }
    }
}

/// Sets the usual umask, raises the open file limit to the hard limit, and replaces stdin with `/dev/null`.
fn reset_files() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    let null = std::fs::File::open("/dev/null").expect("/dev/null is readable");
    // SAFETY: `limit` and `null` outlive the calls, and nothing has used stdin yet.
    unsafe {
        libc::umask(0o022);
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max;
            libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
        }
        libc::dup2(null.as_raw_fd(), libc::STDIN_FILENO);
    }
}
