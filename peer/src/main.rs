//! The `peer` program.

fn main() -> std::process::ExitCode {
    let _notifications = coterie_common::net::notify::enable();
    coterie_peer::tokio_shell::main()
}
