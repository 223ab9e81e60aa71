//! User-defined roles: loaded from a directory, written as programs in any language, or copied from the built-in brief
//! under other names.

use std::path::{Path, PathBuf};

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::ToolAsk;

use crate::cli::workplace;
use crate::manual::{commands, follow, follow_with_model};

mod canaries;
mod claims;
mod evidence;
pub(crate) mod invoices;
mod long_integers;
mod natives;
mod plans;
pub(crate) mod programs;
mod proposals;
pub(crate) mod repair;
mod replay;
mod results;
mod support;
mod tools;

/// How much better agents do with lessons than without, on average over pairs of shares. It is told as well: what long runs
/// have found is in `docs/benchmarks.md`.
fn gain(done: &str, pairs: &[(f64, f64)]) -> f64 {
    let mean = |share: fn(&(f64, f64)) -> f64| pairs.iter().map(share).sum::<f64>() / pairs.len() as f64;
    let with = mean(|pair| pair.0);
    let without = mean(|pair| pair.1);
    let count = pairs.len();
    eprintln!("{done} in {count} pairs: {with:.2} with lessons, {without:.2} without");
    with - without
}

#[test]
fn the_tools_guide_makes_a_role_that_calls_its_tool() {
    if !programs::has_python() {
        return;
    }
    let stock = ToolAsk {
        id: "call_1",
        name: "stock",
        args: r#"{"part": "bolt"}"#,
    };
    let answer = serde_json::json!({ "reason": "There are enough bolts.", "can_ship": true });
    let place = workplace();
    let found = follow_with_model(&place, &commands("docs/guides/tools.md"), stock, &answer);
    assert!(
        found.contains("\"available\"") && found.contains("120"),
        "{found}"
    );
    assert!(
        place
            .read("anthill-out/orders/orders.json")
            .contains("enough bolts")
    );
}

#[test]
fn the_bundles_guide_makes_bundles_that_work() {
    if !programs::has_python() {
        return;
    }
    let place = workplace();
    let told = follow(&place, &commands("docs/guides/bundles.md"));
    let glossary = "- CPU: central processing unit\n- DNS: domain name system\n- NIC: network interface card\n- RAM: random access memory\n";
    assert!(told.ends_with(glossary), "{told}");
    let open = place.read("anthill-out/todo/todo.md");
    assert!(
        open.starts_with("- ") && open.contains("(garden.md)") && open.contains("(meeting.txt)"),
        "{open}"
    );
}

#[test]
fn init_does_not_overwrite_existing_files() {
    let place = workplace();
    place.write("mine/job.toml", "mine");
    place.run(["init", "mine"]).refused(4, "AH0113");
    assert_eq!(place.read("mine/job.toml"), "mine");
    assert!(!place.path("mine/bundle.toml").exists());
}

/// The brief's bundle with every role under another name.
fn renamed_brief(place: &Workplace) -> PathBuf {
    let names = [
        ("reader", "alice"),
        ("writer", "bob"),
        ("generalist", "carol"),
        ("critic", "dave"),
    ];
    for (path, text) in anthill_brief::files() {
        let text = String::from_utf8(text).expect("text");
        let mut path = path;
        let mut text = text;
        for (name, other) in names {
            path = path.replace(&format!("roles/{name}"), &format!("roles/{other}"));
            for form in ["name: X\n", "role = \"X\"", "{opinion: X}"] {
                text = text.replace(&form.replace('X', name), &form.replace('X', other));
            }
        }
        place.write(Path::new("own").join(path), text);
    }
    place.path("own")
}

fn brief(place: &Workplace, bundle: &str, out: &str) -> Finished {
    let documents = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/brief/documents");
    let job = format!(
        "name = \"ants\"\ngoal = \"How do ants find the shortest path to food?\"\n{bundle}\n[[inputs]]\npath = {:?}\n[review]\nopinion = false\n",
        documents.display().to_string()
    );
    place.write(format!("{out}.toml"), job);
    place.run([
        "run",
        &format!("{out}.toml"),
        "--out",
        out,
        "--data-dir",
        &format!("{out}-data"),
    ])
}

/// Nothing in the program knows the brief's roles by name.
#[test]
fn the_brief_is_the_same_with_every_role_renamed() {
    let place = workplace();
    let own = renamed_brief(&place);
    place.run(["bundle", "check", "own"]).ok();
    brief(&place, "", "usual").ok();
    let told = brief(
        &place,
        &format!("bundle = {:?}", own.display().to_string()),
        "renamed",
    )
    .ok();
    assert!(told.contains("alice") || told.contains("read"), "{told}");
    assert_eq!(place.read("renamed/brief.md"), place.read("usual/brief.md"));
    let roles = place.run(["bundle", "show", "own"]).ok();
    assert!(roles.contains("alice") && !roles.contains("reader "), "{roles}");
}

#[test]
fn a_role_can_be_tried_alone() {
    let place = workplace();
    place.run(["init", "."]).ok();
    let told = place
        .run(["role", "try", ".", "finder", "--input", "notes/garden.md"])
        .ok();
    assert!(told.contains("< - "), "what the program says: {told}");
    place.write("found.txt", "- b (x.md)\n- a! (y.md)\n");
    let told = place
        .run(["role", "try", ".", "collector", "--input", "found.txt"])
        .ok();
    assert!(told.ends_with("\n- a! (y.md)\n- b (x.md)\n"), "{told}");
    place.write("found.txt", "nothing of the kind\n");
    let told = place
        .run(["role", "try", ".", "collector", "--input", "found.txt"])
        .refused(1, "AH0505");
    assert!(told.contains("no item of a list"), "{told}");
    assert!(
        place
            .run(["role", "try", ".", "findr"])
            .refused(2, "AH0114")
            .contains("did you mean `finder`?")
    );
    assert!(!place.path(".anthill").exists(), "nothing is kept");
}
