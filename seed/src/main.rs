//! The `seed` binary.

fn main() -> std::process::ExitCode {
    let _notifications = coterie_common::net::notify::enable();
    coterie_seed::tokio_shell::main()
}
