//! A role's file declares how its work is scored and which models run it.

use anthill_kit::cli::Workplace;

use super::programs::{result, workplace, write};

/// A program that proposes a lesson and hands its item in.
const WORKER: &str = r#"read -r task
echo '{"propose":{"polarity":"do","text":"Look into the cellar first."}}'
echo '{"finish":"done"}'
"#;

/// Who said how each run came out that the knowledge was told of.
fn said_by(place: &Workplace) -> Vec<String> {
    let jobs = place.run(["job", "list", "--json"]).json();
    let id = jobs["jobs"][0]["job_id"].as_str().expect("an id").to_owned();
    let events = place.run(["job", "events", &id, "--json"]).ok();
    let classes = events.split("\"class\":\"").skip(1);
    let classes = classes.filter_map(|rest| rest.split('"').next());
    classes.map(str::to_owned).collect()
}

/// What nothing has measured is good by the word of its own agent alone, and that moves nothing.
#[test]
fn self_reports_alone_teach_nothing() {
    let place = workplace();
    let program = "{program: [sh, programs/work]}";
    let files = [("programs/work", WORKER), ("programs/check", "exit 0\n")];
    write(&place, program, "", &files);
    place.run(["run", "job.toml"]).ok();
    assert_eq!(said_by(&place), ["self_report", "self_report"]);
    let known = place.run(["knowledge", "list", "--json"]).ok();
    assert!(!known.contains("Look into the cellar"), "{known}");

    let checked = "  checks: [{program: [sh, programs/check]}]";
    write(&place, program, checked, &files);
    place.run(["run", "job.toml"]).ok();
    assert_eq!(said_by(&place), ["verifier", "verifier"]);
    let known = place.run(["knowledge", "list", "--json"]).ok();
    assert!(known.contains("Look into the cellar first"), "{known}");
}

/// A role may name models of its own; whoever names one for the whole job decides for all roles.
#[test]
fn role_uses_its_declared_models() {
    let place = workplace();
    write(&place, "{native: no}", "", &[]);
    let role = |models: &str| {
        let front = format!("input: item\n  models: [{models}]");
        place.write(
            "roles/worker.md",
            format!("---\nname: worker\nanthill:\n  {front}\n---\nSay it.\n"),
        );
    };
    for name in ["small", "large"] {
        place.write(
            format!("{name}.toml"),
            format!("[[rules]]\ntext = \"by {name}\"\n"),
        );
    }
    let scripts = "[models.scripts]\nsmall = \"small.toml\"\nlarge = \"large.toml\"\n";
    place.write("anthill.toml", scripts);
    let job = place.read("job.toml");
    place.write("job.toml", format!("{job}\n[knowledge]\nuse = false\n"));
    role("scripted/small, scripted/large");
    let run = |more: &[&str]| {
        let usual = ["run", "job.toml", "--config", "anthill.toml"];
        place.run([&usual, more].concat())
    };
    run(&[]).ok();
    assert!(result(&place).contains("by small"), "{}", result(&place));
    let made = place.run(["artifact", "list", "job_", "--json"]).json();
    let made = made["artifacts"].as_array().expect("a list").iter();
    let of_items = made.filter(|made| made["item"].is_string());
    let trust: Vec<_> = of_items.map(|made| made["version"]["trust"].clone()).collect();
    assert_eq!(trust, ["internal", "internal"]);
    run(&["--model", "scripted/large"]).ok();
    assert!(result(&place).contains("by large"), "{}", result(&place));
    let shown = place.run(["bundle", "show", "."]).ok();
    assert!(shown.contains("scripted/small or scripted/large"), "{shown}");
    role("scripted/small, nowhere/large");
    run(&[]).refused(5, "AH0301");
    role("scripted/small, scripted/small");
    let told = place.run(["bundle", "check", "."]).stdout();
    assert!(
        told.contains("roles/worker.md:5: the model `scripted/small` is listed twice"),
        "{told}"
    );
}

/// A bundle whose worker may work in three ways, of which its check likes one; over 30 items.
fn three_ways() -> Workplace {
    let place = workplace();
    let worker = r#"read -r task
way=${task#*\"way\":\"}
case $task in *\"way\":*) ;; *) way=none ;; esac
echo "{\"finish\":\"${way%%\"*}\"}"
"#;
    let check = r#"read -r task
case $task in *\"work\":\"well*) echo '{"score":1}' ;; *) echo '{"score":0.2}' ;; esac
"#;
    let more = "  strategies: [way]\n  checks: [{program: [sh, programs/check]}]";
    let files = [
        ("programs/work", worker),
        ("programs/check", check),
        (
            "contracts/way.json",
            "{\"enum\": [\"badly\", \"well\", \"hardly\"]}",
        ),
    ];
    write(&place, "{program: [sh, programs/work]}", more, &files);
    let items: Vec<String> = (0..30).map(|item| format!("\"item {item}\"")).collect();
    let job = place.read("job.toml");
    place.write("job.toml", job.replace("\"cellar\", \"roof\"", &items.join(", ")));
    place
}

/// Runs the job four times; the last one must do more tasks well than the first one.
fn assert_learns(place: &Workplace, options: &[&str]) {
    let well = |run: usize| {
        // What a model has done well is taken over where the same is asked again.
        let goal = format!("Count the letters, please ({run}).");
        let out = format!("run-{run}");
        let command = ["run", "job.toml", "--goal", &goal, "--out", &out];
        place.run(command.iter().chain(options)).ok();
        let result = place.read(format!("{out}/job.md"));
        result.lines().filter(|line| *line == "well").count()
    };
    let counts: Vec<usize> = (0..4).map(well).collect();
    assert!(
        counts[3] > counts[0] + 5,
        "of 30 tasks were done well: {counts:?}"
    );
}

/// A model is told its way of working in words, where a program is told it as data.
#[test]
fn better_strategy_is_learned_for_model_roles() {
    let place = three_ways();
    let role = place.read("roles/worker.md");
    place.write(
        "roles/worker.md",
        role.replace("  run: {program: [sh, programs/work]}\n", ""),
    );
    let answer =
        |way: &str| format!("[[rules]]\nwhen = {{ prompt = '`way` is \"{way}\"' }}\ntext = \"{way}\"\n");
    let rules = [
        answer("well"),
        answer("badly"),
        "[[rules]]\ntext = \"hardly\"\n".to_owned(),
    ];
    place.write("script.toml", rules.concat());
    place.write("anthill.toml", "[models.scripts]\nsmall = \"script.toml\"\n");
    let options = ["--config", "anthill.toml", "--model", "scripted/small"];
    assert_learns(&place, &options);
}

/// What the work of a program is worth decides how it works in later jobs.
#[test]
fn better_strategy_is_learned() {
    let place = three_ways();
    assert_learns(&place, &[]);
    let known = place.run(["knowledge", "list"]).ok();
    assert!(known.contains("one-way \"well\""), "{known}");
    place.write("contracts/way.json", "{\"type\": \"string\"}");
    let told = place.run(["bundle", "check", "."]).stdout();
    assert!(
        told.contains("roles/worker.md:6: the strategy `way` must list 2 to 16 options"),
        "{told}"
    );
}
