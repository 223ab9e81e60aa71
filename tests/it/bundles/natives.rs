//! Tests of the `native` example, a custom binary that registers role components written in Rust.

use std::path::Path;

use anthill_kit::cli::Workplace;
use serde_json::Value;

/// The example's program, which `cargo test` builds beside the main one.
fn workplace() -> Workplace {
    let folder = Path::new(env!("CARGO_BIN_EXE_anthill"))
        .parent()
        .expect("a folder");
    Workplace::new(folder.join("examples/native"))
}

fn example(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples").join(file);
    path.display().to_string()
}

#[test]
fn native_role_works_alongside_other_roles() {
    let place = workplace();
    place.run(["bundle", "check", &example("native")]).ok();
    place.run(["run", &example("native/job.toml")]).ok();
    let result = place.read("anthill-out/outlines/outlines.json");
    let outlines: Vec<Value> = serde_json::from_str(&result).expect("a list");
    let headings = |outline: &Value| outline["headings"].as_array().map_or(0, Vec::len);
    let rich = outlines.iter().filter(|outline| headings(outline) > 1);
    assert!(rich.count() > 5, "{result}");
    // The program that comes with anthill does not have the parts, and says so.
    let told = crate::cli::workplace()
        .run(["bundle", "check", &example("native")])
        .stdout();
    assert!(told.contains("example/outline"), "{told}");
}

/// A composer shows the model what it chooses and makes the work of the answer; a check sends back what is too long.
#[test]
fn custom_composer_and_check_guide_a_model() {
    let place = workplace();
    let long = "word ".repeat(30);
    place.write(
        "script.toml",
        format!("rules = [{{ times = 1, text = \"{long}\" }}, {{ text = \"It tells of ants.\" }}]"),
    );
    place.write("anthill.toml", "[models.scripts]\nteller = \"script.toml\"\n");
    place.write(
        "docs/ants.md",
        "# Ants\n\nAnts live in nests.\n\n# Trails\n\nThey follow trails.\n",
    );
    place.write(
        "job.toml",
        format!(
            "name = \"told\"\ngoal = \"What is it about?\"\nshape = \"tell\"\nbundle = {:?}\nmodel = \"scripted/teller\"\n\
             [[inputs]]\npath = \"docs\"\n[params]\nwords_max = 20\n",
            example("native")
        ),
    );
    place.run(["--config", "anthill.toml", "run", "job.toml"]).ok();
    assert_eq!(
        place.read("anthill-out/told/told.md"),
        "ants.md: It tells of ants.\n"
    );
    let jobs = place.run(["job", "list", "--json"]).json();
    let id = jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let said = place.run(["job", "transcript", &id, "ants.md"]).ok();
    assert!(
        said.contains("in at most 20 words") && said.contains("too_long"),
        "{said}"
    );
    assert!(
        !said.contains("They follow trails."),
        "only the opening is shown: {said}"
    );
}
