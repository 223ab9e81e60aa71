//! `examples/cluster`, run from its README.

use std::path::Path;

use anthill_kit::counterparts::{installed, missing};
use anthill_kit::loopback::free_address;
use anthill_kit::postgres::programs;

use crate::cli::workplace;
use crate::manual::{commands, follow};

#[test]
fn example_fails_over_and_cleans_up() {
    let Some(programs) = programs() else { return };
    if installed("bash").and(installed("curl")).is_none() {
        return missing("`bash` and `curl`");
    }
    // The script uses three consecutive ports.
    let [first, ..] = [(); 3].map(|()| free_address().port());
    let script = commands("examples/cluster/README.md");
    let script = format!(
        "export PORT={first} PATH=\"{}:$PATH\"\n{script}",
        programs.display()
    );
    let output = follow(&workplace(), &script);
    let last = output.lines().last().unwrap_or_default();
    let moved = last.strip_prefix("All 6 jobs succeeded, ");
    assert!(moved.is_some_and(|moved| !moved.starts_with('0')), "{output}");
    let folder = output
        .lines()
        .find_map(|line| line.strip_prefix("Starting PostgreSQL in "));
    assert!(
        folder.is_some_and(|folder| !Path::new(folder).exists()),
        "{output}"
    );
}
