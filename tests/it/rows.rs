//! End-to-end tests of jobs over the rows of a table, from the command line to the output file.

use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, Response};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::shapes::Team;

mod batches;
mod sources;
mod writes;

const ROLE: &str = "---\nanthill:\n  fields:\n    label: string\n---\nLabel {{ text }}.\n";
const RUN: &str = "run label.md --rows t.csv --model fake/m";

/// Returns the last cell of a request.
fn cell(call: &Call) -> String {
    let user = call.user();
    let (_, rest) = user.rsplit_once(" text>>>\n").expect("a cell");
    rest.rsplit_once("\n<<<").expect("its end").0.to_owned()
}

/// Answers with the cell. Only the model `big` can handle a `bad` one.
fn echo(call: &Call) -> Response {
    if cell(call).contains("bad") && call.body()["model"] != "big" {
        return call.says("I cannot.");
    }
    call.says(json!({ "label": cell(call) }).to_string())
}

fn table(csv: &str, answer: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Team {
    let team = Team::new(answer);
    team.place.write("label.md", ROLE);
    team.place.write("t.csv", csv);
    team
}

#[test]
fn an_example_before_an_invalid_answer_is_not_the_result() {
    let team = table("text\nant\n", |call| {
        if String::from_utf8_lossy(call.bytes()).contains("only the last one counts") {
            return call.says(r#"{"label": "insect"}"#);
        }
        call.says(r#"In the form {"label": "example"}, it is {"label": ["insect"]}."#)
    });
    assert_eq!(calls(&team, RUN), 2);
    assert!(output(&team).contains("ant,insect,succeeded"));
}

#[test]
fn an_edited_script_answers_again() {
    let team = table("text\nant\n", echo);
    for (label, reused) in [("old", 0), ("new", 0), ("new", 1)] {
        let script = format!("[[rules]]\ntext = '{}'\n", json!({ "label": label }));
        team.place.write("script.toml", script);
        let run = "run label.md --rows t.csv --model scripted/script.toml --out out --json";
        let lines = team.place.run(run.split(' ')).json_lines();
        assert_eq!(
            lines.last().expect("a summary")["summary"]["tasks_reused"],
            reused
        );
        assert!(
            team.place
                .read("out/label.csv")
                .contains(&format!("ant,{label},succeeded"))
        );
    }
}

fn numbered(rows: usize, is_bad: impl Fn(usize) -> bool) -> String {
    let lines = (1..=rows).map(|row| format!("{row:04},{}{row}\n", if is_bad(row) { "bad" } else { "t" }));
    ["id,text\n".to_owned()].into_iter().chain(lines).collect()
}

fn run(team: &Team, line: &str) -> Finished {
    team.place
        .run(line.split(' ').chain(["--config", "anthill.toml"]))
}

/// Returns the number of requests that a command makes, which must succeed.
#[track_caller]
fn calls(team: &Team, line: &str) -> usize {
    let before = team.model.calls().len();
    run(team, line).ok();
    team.model.calls().len() - before
}

fn output(team: &Team) -> String {
    team.place.read("anthill-out/label/label.csv")
}

#[test]
fn cells_are_preserved_as_text_in_every_format() {
    let text = "a | \"b\"  {{ id }}\n<<<end>>> ";
    let quoted = format!("\"{}\"", text.replace('"', "\"\""));
    let team = table(
        &format!("\u{feff}Tickets\n\nstatus;text\n007;{quoted}\n;\n-5;=1+1\n"),
        echo,
    );
    assert!(run(&team, RUN).ok().contains("the header was found in row 2"));
    assert_eq!(
        output(&team),
        format!(
            "\u{feff}status;text;label;anthill_status;error\n007;{quoted};{quoted};succeeded;\n-5;'=1+1;'=1+1;succeeded;\n"
        )
    );
    let call = team
        .model
        .calls()
        .into_iter()
        .find(|call| cell(call) == "=1+1")
        .expect("a request");
    let own = call.system().len()
        + cell(&call).len()
        + call.body()["response_format"]["json_schema"]["schema"]
            .to_string()
            .len();
    assert_eq!(
        call.system(),
        "Label `text`.\n\nGive your final answer as one JSON object, with no other text. Its fields:\n- \"label\" (string)"
    );
    assert!(
        call.bytes().len() - own <= 400 && !call.user().contains("-5"),
        "{}",
        call.body()
    );

    assert_eq!(calls(&team, &format!("{RUN} --format xlsx")), 0);
    assert_eq!(
        calls(&team, &RUN.replace("t.csv", "anthill-out/label/label.xlsx")),
        0
    );
    let rows = run(&team, "job rows label --json").json_lines();
    assert_eq!(
        [&rows[0]["status"], &rows[0]["label"], &rows[1]["anthill_label"]],
        ["007", text, "=1+1"]
    );
    assert!(team.place.path("anthill-out/label-2/label.xlsx").exists());
}

#[test]
fn json_keeps_its_values_and_fields_keep_their_order() {
    let team = table("", |call| {
        call.says(r#"{"urgent": true, "count": [2], "kind": "no"}"#)
    });
    team.place.write("label.md", "---\nanthill:\n  fields:\n    urgent: boolean\n    kind: [yes, no]\n    count: [integer]\n---\n{% for n in [1] %}{{ n }}{% endfor %} {{ Order ID }} {{ row[\"z\"] }}");
    let row = r#"{"z":1.10,"order_id":12345678901234567890123,"a":null"#;
    team.place.write("t.json", format!("[{row}}}]"));
    run(&team, &RUN.replace("csv", "json")).ok();
    assert_eq!(
        team.place.read("anthill-out/label/label.jsonl").trim(),
        format!(r#"{row},"urgent":true,"kind":"no","count":[2],"status":"succeeded","error":null}}"#)
    );
    let call = &team.model.calls()[0];
    assert!(
        call.user().contains("12345678901234567890123") && call.system().starts_with("1 `Order ID` `z`\n")
    );
}

#[test]
fn invalid_input_is_rejected_before_any_call() {
    for (csv, role, flags, cause) in [
        ("id,body\n1,a", ROLE, "", "no column `text`"),
        ("id,text\n", ROLE, "", "no rows"),
        (
            "text\na",
            "Label {{ text }}.",
            "",
            "needs `fields` under `anthill`",
        ),
        (
            "text\na",
            "---\ndescription: a\n---\n{{ text }}",
            "",
            "needs `fields` under `anthill`",
        ),
        (
            "text\na",
            &ROLE.replace("string", "{options: [a]}"),
            "",
            "unknown keyword",
        ),
        ("id,text\n1,a\n1,b", ROLE, " --key id", "rows 1 and 2"),
        ("id,text\n,a\n1,b", ROLE, " --key id", "row 1 has no key"),
        ("id,text\n1,a", ROLE, " --expected text", "hidden"),
        ("id,text\n1,a", ROLE, " --out a.csv", "--format"),
        (
            "id,text\n1,a",
            &ROLE.replace("string", "strnig"),
            "",
            "not a type",
        ),
        (
            "id,text\n1,a",
            &ROLE.replace("text", "text | upper"),
            "",
            "unknown variable",
        ),
    ] {
        let team = table(csv, echo);
        team.place.write("label.md", role);
        let refused = run(&team, &[RUN, flags].concat());
        assert!(
            refused.exit() == Some(2) && refused.stderr().contains(cause) && team.model.calls().is_empty(),
            "{}",
            refused.stderr()
        );
    }
}

#[test]
fn sample_projects_cost_and_only_changed_rows_rerun() {
    let team = table(&numbered(30, |_| false), echo);
    assert_eq!(
        run(&team, &format!("{} --json", RUN.replace("run", "plan"))).json()["usual"]["steps"],
        30
    );
    let summary = &run(&team, &format!("{RUN} --sample 3 --json"))
        .json_lines()
        .pop()
        .expect("a summary")["summary"];
    assert_eq!(
        summary["result"]["rows"]["projected"]["tokens_in"].as_u64(),
        summary["spent"]["tokens_in"].as_u64().map(|tokens| tokens * 10)
    );
    assert!(
        team.place
            .read("anthill-out/label/label.sample.csv")
            .ends_with("0021,t21,t21,succeeded,\n")
    );
    assert_eq!(calls(&team, RUN), 27);
    team.place.write(
        "t.csv",
        numbered(30, |_| false)
            .replace("0002,t2", "new,row\n0002,edited")
            .replace("0009", "unseen"),
    );
    assert_eq!(calls(&team, RUN), 2);
    assert_eq!(calls(&team, &format!("{RUN} --fresh")), 31);
    team.place.write("label.md", ROLE.replace("Label", "Name"));
    assert_eq!(calls(&team, RUN), 31);
}

#[test]
fn expected_values_are_hidden_and_score_the_run() {
    let team = table("label,text\n A,a\nsecret,b\n,c\nd,bad\n", echo);
    team.place.write("label.md", ROLE.replace("{{ text }}", "it"));
    assert!(
        run(&team, &format!("{RUN} --expected label"))
            .stdout()
            .contains("1 of 3 rows (33.3%)")
    );
    assert!(output(&team).starts_with(
        "label,text,anthill_label,correct,status,error\n A,a,a,true,succeeded,\nsecret,b,b,false,"
    ));
    assert!(
        team.model
            .calls()
            .iter()
            .all(|call| !call.body().to_string().contains("secret"))
    );
}

#[test]
fn check_feedback_reaches_later_rows() {
    let team = table(
        &numbered(40, |_| false)
            .replace(",t", ",my card is lost ")
            .replace("my card is lost ext", "text"),
        |call| {
            let knows = call.body().to_string().contains("capital letters") || call.body()["model"] == "big";
            call.says(json!({ "label": if knows { "CARD" } else { "card" } }).to_string())
        },
    );
    let check = r#"checks: [{program: [sh, -c, "grep -q CARD || { echo Labels are in capital letters.; exit 1; }"], speaks: text}]"#;
    team.place.write(
        "label.md",
        ROLE.replace(
            "  fields",
            &format!("  models: [fake/m, fake/big]\n  rounds: 0\n  {check}\n  fields"),
        ),
    );
    run(&team, "run label.md --rows t.csv").ok();
    assert_eq!(output(&team).matches("CARD").count(), 40);
    let taught = team
        .model
        .calls()
        .into_iter()
        .filter(|call| call.system().contains("Rejected: “Labels"));
    assert!(taught.count() >= 10);
}

#[test]
fn corrections_survive_spreadsheets_and_reject_unknown_rows() {
    let team = table(
        "id,text\n001,my card is lost\n002,=refund please\n003,fine\n",
        echo,
    );
    run(&team, &format!("{RUN} --key id")).ok();
    assert_eq!(
        run(&team, "job correct label anthill-out/label/label.csv --json").json()["corrected"],
        0
    );
    team.place.write("fixed.csv", "label;id\nfine;3\ncards;1\nx;4\n");
    run(&team, "job correct label fixed.csv").refused(2, "AH0116");
    team.place.write("fixed.csv", "label;id\nfine;3\ncards;1\n");
    assert!(
        run(&team, "job correct label fixed.csv --reviewed")
            .ok()
            .contains("1 row corrected, 1 rated good")
    );
    assert!(
        run(&team, "knowledge list --json")
            .ok()
            .contains(r#"label = \"cards\""#)
    );
}

#[test]
fn table_given_as_input_suggests_the_rows_option() {
    let team = table(&numbered(3, |_| false), |call| call.says("one label"));
    team.place
        .write("label.md", "---\nanthill: {input: item}\n---\nLabel it.");
    let job = "label.md --input t.csv --goal Go. --model fake/m";
    assert!(run(&team, &format!("run {job}")).ok().contains("`--rows`"));
    assert!(run(&team, &format!("plan {job}")).stderr().contains("`--rows`"));
}

#[test]
fn row_too_long_for_xlsx_falls_back_to_csv() {
    let text = "long ".repeat(40_000);
    let team = table(&format!("text\n{text}"), |call| {
        call.says(json!({ "label": cell(call).len().to_string() }).to_string())
    });
    assert!(
        run(&team, &format!("{RUN} --format xlsx"))
            .stderr()
            .contains("the output is CSV")
    );
    assert!(output(&team).ends_with(",200000,succeeded,\n"));
}

#[test]
fn the_guide_runs() {
    let team = table("", |call| call.says(r#"{"queue": "payments", "urgent": false}"#));
    let script = crate::manual::commands("docs/guides/rows.md")
        .replace("anthropic/MODEL", "fake/m --config anthill.toml");
    assert!(
        crate::manual::follow(&team.place, &script).contains(
            "id,text,queue,urgent,status,error\n007,I was charged twice.,payments,false,succeeded,"
        )
    );
}

#[test]
fn corrections_distinguish_similar_keys() {
    let team = table("id,text\n1.1,alpha\n1.10,ice cream\n", echo);
    run(&team, RUN).ok();
    let correct = |rows: &str| {
        team.place.write("fixed.csv", format!("id,label\n{rows}"));
        run(&team, "job correct label fixed.csv --key id --json")
    };
    assert_eq!(correct("1.10,ice cream\n1.1,alpha").json()["corrected"], 0);
    assert_eq!(correct("1.10,icecream").json()["corrected"], 1);
    assert_eq!(correct("01.1,x").exit(), Some(2));
}

#[test]
fn a_cancelled_job_keeps_the_errors_of_its_rows() {
    let team = table(&numbered(2, |row| row == 2), echo);
    assert_eq!(run(&team, RUN).exit(), Some(3));
    run(&team, "job cancel label").ok();
    assert_eq!(run(&team, "job rows label").ok(), output(&team));
}
