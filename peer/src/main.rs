//! The `peer` program.

fn main() -> std::process::ExitCode {
    coterie_peer::shell::main()
}
