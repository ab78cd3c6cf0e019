//! The `hotfire` binary. The command line is implemented in the library.

fn main() -> std::process::ExitCode {
    hotfire::run_cli()
}
