//! Users can inspect, correct and edit lessons.

use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::Protocol;
use anthill_kit::postgres::Postgres;
use anthill_kit::reading_model::Act;
use anthill_kit::wait::wait_for;
use serde_json::json;

use super::{CHECK, analyst};
use crate::prompts::{MODEL, Project};

/// Returns a role that routes to `other` unless a lesson names a queue.
fn router() -> Project {
    let project = Project::new(|read| {
        Act::say(
            json!({ "queue": if read.has("KEY-cards") { "KEY-cards" } else { "other" }, "urgent": false }),
        )
    });
    project.role(
        "router",
        "anthill: {fields: {queue: string, urgent: boolean}}",
        "Route: {{ text }}",
    );
    project
}

#[test]
fn correction_becomes_its_rows_answer() {
    let project = router();
    let rows = ["My PIN is blocked.", "Where do I sign up?"];
    project.requests_of_rows(&rows, &[]);
    for cells in ["\"a = \"\"b\"\", c\",false", "\"if a:\n  b\",true"] {
        project.place.write(
            "fixed.csv",
            format!("text,queue,urgent\nMy PIN is blocked.,{cells}\n"),
        );
        project.place.run(["job", "correct", "b", "fixed.csv"]).ok();
        for _ in 0..2 {
            assert_eq!(project.requests_of_rows(&rows, &[]).len(), 0);
            assert!(
                project.result().contains(&format!("blocked.,{cells},succeeded")),
                "{}",
                project.result()
            );
        }
    }
    project.place.run(["job", "verdict", "b", "row 2", "bad"]).ok();
    assert_eq!(project.requests_of_rows(&rows, &[]).len(), 1);
}

#[test]
fn correction_precedes_a_newer_example_in_the_prompt() {
    let project = Project::new(|read| {
        let sql = match (read.has("Your answer was rejected"), read.has("KEY-mine")) {
            (false, _) => "total",
            (true, false) => "min(cents)",
            (true, true) => "max(cents)",
        };
        Act::say(json!({ "sql": sql }))
    });
    project.role(
        "analyst",
        &format!("anthill: {{fields: {{sql: string}}, {CHECK}}}"),
        "Write a query.",
    );
    project.write_check("(cents)", "no column total");
    project.requests_of_rows(&["Revenue?"], &[]);
    project.place.write("fixed.csv", "text,sql\nRevenue?,KEY-mine\n");
    project.place.run(["job", "correct", "b", "fixed.csv"]).ok();
    assert_eq!(project.requests_of_rows(&["Revenue?"], &["--fresh"]).len(), 2);
    let request = project.requests_of_rows(&["Revenue?"], &["--fresh"]).remove(0);
    let [correction, example] = ["KEY-mine", "Task: “Revenue?”"].map(|part| request.find(part));
    assert!(correction.is_some() && correction < example, "{request}");
    let listed = project.place.run(["knowledge", "list"]);
    let cells = ["do: Task: “Revenue?”", "avoid: Rejected: “no column total”"];
    assert!(
        cells.iter().all(|cell| listed.ok().contains(cell)),
        "{}",
        listed.ok()
    );
}

#[test]
fn unusable_correction_is_reported() {
    let project = Project::new(|read| {
        Act::say(if read.has("broken") {
            json!("?")
        } else {
            json!({ "cents": 1 })
        })
    });
    project.role("clerk", "anthill: {fields: {cents: number}}", "Price it.");
    project.requests_of_rows(&["tea", "gold", "broken"], &[]);
    project
        .place
        .write("fixed.csv", "text,cents\ntea,2\ngold,about 9\nbroken,3\n");
    let corrected = project.place.run(["job", "correct", "b", "fixed.csv"]);
    assert!(
        corrected.stderr().contains("2 corrected rows will run again"),
        "{}",
        corrected.stderr()
    );
    assert!(corrected.ok().contains("keeps 1 of your answers"));
    let again = project
        .requests_of_rows(&["tea", "gold", "broken"], &[])
        .join("\n");
    assert_eq!(
        ["tea", "gold", "broken"].map(|row| again.contains(&format!(">>>\n{row}"))),
        [false, true, true]
    );
    let long = format!("text,cents\ntea,2\ngold,{}\nbroken,\n", "9 ".repeat(2000));
    project.place.write("fixed.csv", long);
    let corrected = project.place.run(["job", "correct", "b", "fixed.csv", "--json"]);
    assert_eq!(corrected.stderr().matches("too long").count(), 1);
    assert_eq!(corrected.json()["not_kept"], 1);
}

#[test]
fn correction_applies_cluster_wide_and_api_reports_usage() {
    let Some(postgres) = Postgres::start() else { return };
    let mut cluster = Cluster::start(&postgres.database(), 0, "");
    let models = [analyst("fields: {sql: string}"), analyst("fields: {sql: string}")].map(
        |Project { model, place }| {
            place.write("t.csv", "text\nRevenue?\n");
            place.write("fixed.csv", "text,sql\nRevenue?,mine\n");
            let tables = "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n[serve.bundles]\nb = 'b'";
            cluster.add(place, &model.config(Protocol::Openai, tables));
            model
        },
    );
    let run = ["run", "b", "--rows", "t.csv", "--out", "out", "--model", "fake/m"];
    cluster[0].place.run(run).ok();
    let job_id = cluster[0].place.run(["job", "list", "--json"]).json()["jobs"][0]["job_id"].take();
    let route = format!("/v1/jobs/{}/lessons", job_id.as_str().expect("an ID"));
    let get = |path: &str| cluster[1].admin(("GET", path), None).json();
    wait_for("the lessons", || {
        (get(&route)["learned"].as_array()?.len() == 2).then_some(())
    });
    let costs = cluster[0].admin(("GET", "/v1/knowledge/costs"), None).text();
    assert!(costs.contains("\"calls\":2"), "{costs}");
    cluster[0].place.run(["job", "correct", "b", "fixed.csv"]).ok();
    cluster[1].place.run(run).ok();
    assert!(cluster[1].place.read("out/b.csv").contains("Revenue?,mine,"));
    assert_eq!(models.iter().map(|model| model.calls().len()).sum::<usize>(), 2);
}

#[test]
fn failed_teach_still_writes_the_table() {
    let project = router();
    project
        .place
        .write("t.csv", "text,label\nMy PIN is blocked.,ada@example.com\n");
    let run = project.run(&["--rows", "t.csv", "--expected", "queue=label", "--teach"]);
    assert!(
        run.exit() != Some(0) && run.stderr().contains("`--teach` failed for 1 row"),
        "{}",
        run.stderr()
    );
    assert!(project.result().contains("other"));
}

#[test]
fn teach_turns_expected_values_into_lessons_after_scoring() {
    let project = router();
    project.place.write(
        "t.csv",
        "text,label\nMy PIN is blocked.,KEY-cards\nHello.,other\n",
    );
    assert!(
        project
            .run(&["--rows", "t.csv", "--teach"])
            .stderr()
            .contains("`--teach` needs")
    );
    let flags = ["--rows", "t.csv", "--expected", "queue=label"];
    project.run(&flags).ok();
    assert!(!project.requests_of_rows(&["Is my PIN blocked?"], &[])[0].contains("KEY-cards"));
    project.place.write(
        "t.csv",
        "text,label\nMy PIN is blocked.,KEY-cards\nHello.,other\n",
    );
    let taught = project.run(&[&flags[..], &["--teach"]].concat());
    assert!(
        taught.stderr().contains("rated 2 rows and taught 1 right answer"),
        "{}",
        taught.stderr()
    );
    assert!(
        project.result().contains("KEY-cards,other,false,false"),
        "{}",
        project.result()
    );
    assert!(project.requests_of_rows(&["Why is the PIN blocked?"], &[])[0].contains("KEY-cards"));
}

#[test]
fn bad_verdict_evicts_an_answer_served_from_cache() {
    let project = Project::new(|_| Act::say("five"));
    project.role("clerk", "tools: [page]\nanthill: {output: text}", "Add.");
    project.tool("page", "A page.");
    project.place.write(
        "job.toml",
        "name = 'sum'\nbundle = 'b'\ngoal = '2 + 2?'\nwork.cache = '1h'",
    );
    let calls_after_run = || {
        project.place.run(["run", "job.toml"].iter().chain(&MODEL)).ok();
        project.pages().len()
    };
    assert_eq!([calls_after_run(), calls_after_run()], [1, 1]);
    project.place.run(["job", "verdict", "sum", "bad"]).ok();
    assert_eq!([calls_after_run(), calls_after_run()], [2, 2]);
}

#[test]
fn run_reports_lessons_and_stats_report_savings() {
    let project = analyst("output: text");
    let run = |goal: &str, data: &str| {
        let command = ["run", "b", "--goal", goal, "--out", goal, "--data-dir", data];
        project.place.run(command.iter().chain(&MODEL)).ok()
    };
    let knowledge = |command: &[&str], data: &str| {
        project
            .place
            .run([&["knowledge"], command, &["--data-dir", data]].concat())
    };
    let first = run("Revenue.", "a");
    assert!(first.contains("lessons  2 learned; 0 used\n"), "{first}");
    knowledge(&["export", "a.bin"], "a").ok();
    knowledge(&["import", "a.bin"], "b-data").ok();
    let second = run("Bicycles.", "b-data");
    assert!(second.contains("; 1 used, 1 from node "), "{second}");
    let listed = knowledge(&["list", "--scope", "work", "--json"], "b-data").json();
    let shown = listed["signals"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|row| row["exposures"].as_u64());
    assert_eq!(shown.sum::<Option<u64>>(), Some(1));
    let stats = knowledge(&["stats"], "b-data").ok();
    assert!(
        stats.contains("PER ACCEPTED RESULT") && stats.contains("1.5 calls"),
        "{stats}"
    );
}

#[test]
fn lessons_can_be_edited_in_a_text_file() {
    let project = analyst("output: text");
    project.run(&[]).ok();
    let knowledge = |verb| project.place.run(["knowledge", verb, "lessons.toml"]);
    knowledge("export").ok();
    assert!(knowledge("import").ok().contains("0 new, 0 edited, 2 unchanged"));
    let exported = project.place.read("lessons.toml");
    let added = "\n[[lesson]]\nscope = 'work/analyst'\ndo = 'Do it with KEY-added.'\n";
    let edited = exported.replace("use KEY-cents", "use KEY-edited") + added;
    project.place.write(
        "lessons.toml",
        format!("\u{feff}{}", edited.replace('\n', "\r\n")),
    );
    assert!(knowledge("import").ok().contains("1 new, 2 edited, 0 unchanged"));
    project
        .place
        .write("lessons.toml", edited.replace("KEY-edited", "KEY-twice"));
    assert!(knowledge("import").ok().contains("0 new, 2 edited, 1 unchanged"));
    project.role("analyst", "anthill: {output: text}", "Write it again.");
    let request = project.requests_of(&[]).remove(0);
    assert!(
        ["twice", "added", "edited", "cents"].map(|key| request.contains(&format!("KEY-{key}")))
            == [true, true, false, false],
        "{request}"
    );

    let teacher = project.place.run(["job", "list", "--json"]).json()["jobs"][1]["job_id"].take();
    project
        .place
        .run(["erase", "job", teacher.as_str().expect("an ID"), "--yes"])
        .ok();
    project.place.write("lessons.toml", exported);
    assert!(
        knowledge("import")
            .ok()
            .contains("0 new, 0 edited, 0 unchanged, 2 revoked")
    );
    project
        .place
        .write("lessons.toml", format!("{added}[[lesson]]\nscope = 'work'\n"));
    assert!(
        knowledge("import")
            .stderr()
            .contains("lesson 2 needs exactly one of `do` and `avoid`")
    );
}
