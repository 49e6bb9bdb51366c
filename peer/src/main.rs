//! The `peer` program.

fn main() -> std::process::ExitCode {
    coterie_peer::tokio_shell::main()
}
