//! Programs that do the work of a role, killed at random moments, alone or with the runtime: each answer is recorded
//! once, the result is the same, and no process is left over.

use std::process::Command;
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::extent::endurance;
use anthill_kit::running::Running;
use anthill_kit::wait::{wait_for, wait_up_to};

use crate::fixture::words;
use crate::history::History;
use crate::seed::dice;

/// Jobs that are disturbed: usually, in full, and where somebody waits for it.
const JOBS: [usize; 3] = [4, 20, 200];

/// Most kills of one job.
const KILLS_MAX: usize = 4;

/// Longest wait before a kill.
const MOMENT_MAX: Duration = Duration::from_millis(500);

const ITEMS: [&str; 4] = ["attic", "cellar", "garden", "roof"];

/// Questions that the program of one item asks.
const QUESTIONS: usize = 2;

/// Asks about its item, and about the answer.
const ROLE: &str = r#"read -r task
item=${task#*\"items\":[\{\"text\":\"}
item=${item%%\"*}
echo "{\"ask\":{\"prompt\":\"What is in the $item?\"}}"
read -r first
echo "{\"ask\":{\"prompt\":\"And what does that make of the $item?\"}}"
read -r second
case $first$second in *reply*reply*) echo "{\"finish\":\"$item: asked twice\"}" ;; esac
"#;

const JOB: &str = "name = \"house\"\ngoal = \"Look at it.\"\nshape = \"plan\"\nbundle = \".\"\nmodel = \"scripted/slow\"\n\
                   [work]\nattempts_max = 16\n\
                   [[plan.nodes]]\nid = \"look\"\nkind = \"map\"\nrole = \"looker\"\nitems = ITEMS\n\
                   [[plan.nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"join\"\ndeps = [\"look\"]\n";

fn house() -> Workplace {
    let path = anthill::config::environment().remove("PATH").unwrap_or_default();
    let place = Workplace::new(env!("CARGO_BIN_EXE_anthill")).with_variable("PATH", &path.to_string_lossy());
    place.write("bundle.toml", "name = \"house\"\n");
    place.write(
        "roles/looker.md",
        "---\nname: looker\nanthill:\n  input: item\n  output: text\n  run: {program: [sh, programs/look]}\n---\n",
    );
    place.write("programs/look", ROLE);
    place.write("job.toml", JOB.replace("ITEMS", &format!("{ITEMS:?}")));
    place.write(
        "slow.toml",
        "rules = [{ times = 3, latency = \"40ms\", text = \"dust\" }, { latency = \"90ms\", text = \"mice\" }]\n",
    );
    place.write("anthill.toml", "[models.scripts]\nslow = \"slow.toml\"\n");
    place
}

fn go_on(place: &Workplace) -> Running {
    let has_begun = place.path(".anthill").exists() && !history(place).is_empty();
    place.launch(words(if has_begun {
        "job resume house --config anthill.toml"
    } else {
        "run job.toml --config anthill.toml"
    }))
}

fn history(place: &Workplace) -> History {
    let told = place.run(words("job events house --json"));
    match told.exit() {
        Some(0) => History::new(told.json_lines()),
        _ => History::default(),
    }
}

/// One job from its beginning to its end; answers how many kills have hit something.
fn disturb(dice: &mut fastrand::Rng) -> usize {
    let place = house();
    let mut running = go_on(&place);
    let mut hits = 0;
    for _ in 0..dice.usize(1..=KILLS_MAX) {
        let moment = MOMENT_MAX.mul_f64(dice.f64());
        if wait_up_to(moment, || running.has_ended().then_some(())).is_some() {
            break;
        }
        let programs = place.programs();
        match dice.choice(programs) {
            Some(program) if dice.bool() => {
                let killed = Command::new("kill").args(["-9", &program]).status();
                hits += usize::from(killed.is_ok_and(|killed| killed.success()));
            }
            _ => {
                hits += usize::from(running.kill().exit().is_none());
                wait_for("the programs of a killed runtime to end", || {
                    place.programs().is_empty().then_some(())
                });
                if history(&place).has_ended() {
                    running = place.launch(words("job list"));
                    break;
                }
                running = go_on(&place);
            }
        }
    }
    running.end().ok();
    let history = history(&place);
    history.check_ended();
    assert_eq!(history.count("step_recorded"), ITEMS.len() * QUESTIONS);
    let expected = ITEMS.map(|item| format!("{item}: asked twice\n")).concat();
    let result = place.path("anthill-out/house/house.md");
    if result.exists() {
        assert_eq!(place.read(result), expected);
    } else {
        // It was killed between the end of the job and its result.
        place.run(words("job resume house --config anthill.toml")).ok();
        assert_eq!(place.read("anthill-out/house/house.md"), expected);
    }
    assert_eq!(place.programs(), Vec::<String>::new(), "a process is left over");
    hits
}

#[test]
fn programs_are_killed_at_any_moment() {
    let mut dice = dice("programs_are_killed_at_any_moment");
    let jobs = endurance(JOBS);
    let mut hits = 0;
    let mut ended = 0;
    // Some jobs are over before the first kill.
    while ended < jobs || (hits * 2 < jobs && ended < 5 * jobs) {
        hits += disturb(&mut dice);
        ended += 1;
    }
    eprintln!("{hits} kills have hit programs or the runtime in {ended} jobs");
    assert!(hits * 2 >= jobs, "{hits} kills in {ended} jobs say nothing");
}
