//! The `seed` binary.

fn main() -> std::process::ExitCode {
    coterie_seed::shell::main()
}
