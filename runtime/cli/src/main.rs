//! The `anthill` program.

use std::process::ExitCode;

/// Returns freed pages to the OS promptly, so that a long-lived node does not retain the memory of a burst.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    anthill::run(std::env::args_os())
}
