//! The `seed` binary.

fn main() -> std::process::ExitCode {
    coterie_seed::tokio_shell::main()
}
