//! The cluster guide and `examples/cluster`, run from their text.

use std::path::Path;

use anthill_kit::counterparts::{installed, missing};
use anthill_kit::loopback::free_address;
use anthill_kit::postgres::{Postgres, programs};

use crate::cli::workplace;
use crate::manual::{blocks, commands, follow, read};
use crate::servers::assert_has;

#[test]
#[ignore = "slow: run by .ci/long"]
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

/// Runs the guide on free ports, with a shorter lease. The database is the tests' own, because `initdb` rejects root.
#[test]
fn guide_fails_over() {
    let Some(database) = Postgres::start() else { return };
    if installed("curl").is_none() {
        return missing("`curl`");
    }
    let steps = blocks(&read("docs/operations/cluster.md"), "sh");
    let [_, files, start, kill, _] = steps.as_slice() else {
        panic!("the guide has other steps: {steps:?}");
    };
    let place = workplace();
    for port in ["771", "772", "773"] {
        for node in 1..=3 {
            place.write(format!("{port}{node}"), free_address().to_string());
        }
    }
    let steps = format!("{files}{start}{kill}").replace("15s", "3s");
    let steps = ["771$n", "772$n", "773$n", "7711"]
        .iter()
        .fold(steps, |steps, port| {
            steps.replace(&format!("127.0.0.1:{port}"), &format!("$(cat {port})"))
        });
    let url = database.url();
    let script = format!(
        "export ANTHILL_STORE='{url}'\ntrap 'kill -9 $(cat node?.pid) || true' EXIT\n{steps}\n\
         anthill job events ants --json --data-dir node2 > events.jsonl"
    );
    let output = follow(&place, &script);
    assert_has(&output, &["node1", "node2", "node3", "pheromone trails"]);
    let events = place.read("events.jsonl");
    let owners = events.matches(r#""event":"lead_changed""#).count();
    assert!(owners > 1, "the job did not move: {events}");
}
