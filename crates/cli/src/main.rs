//! The `floe` binary. Its code is a library, because Cargo starts to compile a binary only when all other crates are
//! finished (docs/contributing/build-time.md).

fn main() -> std::process::ExitCode {
    floe::main()
}
