//! The entry point of the `lab` program, which needs Linux.

#[cfg(target_os = "linux")]
mod program;

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    program::run()
}

#[cfg(not(target_os = "linux"))]
fn main() -> std::process::ExitCode {
    let problem = "this program needs Linux, because it uses network namespaces and iptables";
    coterie_common::net::process::exit("lab", Err(coterie_common::net::Failure::running(problem)))
}
