//! Tests of `anthill job diff`, which compares two jobs if the caller may see both.

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::served::budgets::{MODEL, daemon, submit};
use crate::served::rig::Served;
use crate::shapes::Team;

const CONFIG: &str = "[serve.bundles]\nword = \"word\"\n";

/// A job of the tenant of a key that has ended.
#[track_caller]
fn ended(served: &Served, key: &str, word: &str) -> String {
    let reply = submit(served, key, word, MODEL);
    assert_eq!(reply.status, 200, "{}", reply.text());
    let job_id = reply.json()["job_id"].as_str().expect("an id").to_owned();
    let path = format!("/v1/jobs/{job_id}");
    wait_for("the end of the job", || {
        let row = served.call(("GET", &path), Some(key), None).json();
        (row["status"] == "succeeded").then_some(())
    });
    job_id
}

#[test]
fn diff_compares_jobs_only_within_a_tenant() {
    let served = daemon(CONFIG);
    let [web, shop] = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    let [short, long] = ["short", "long"].map(|word| ended(&served, &web, word));
    let place = &served.place;
    let diff = place.run(["job", "diff", &short, &long, "--json"]).json();
    let goals = json!({
        "subject": "goal", "part": null, "values": ["Say a short word.", "Say a long word."],
    });
    assert_eq!(diff["different"][0], goals, "{diff}");
    let equal = diff["equal"].as_array().expect("a list");
    for subject in ["bundle", "roles", "plan", "models", "end", "tokens"] {
        assert!(equal.contains(&json!(subject)), "{subject}: {diff}");
    }
    let told = place.run(["job", "diff", &short, &long]).ok();
    assert!(told.contains("Say a short word."), "{told}");

    let compared = |key: &str, from: &str| {
        let path = format!("/v1/jobs/{long}/diff?from={from}");
        served.call(("GET", &path), Some(key), None)
    };
    assert_eq!(compared(&web, &short).json(), diff);
    let other = ended(&served, &shop, "other");
    assert_eq!(compared(&web, &other).status, 404);
    let refused: Value = compared(&shop, &other).json();
    assert_eq!(refused["code"], "AH0401", "{refused}");
    place.run(["job", "diff", &long, &other]).refused(2, "AH0705");
}

#[test]
fn diff_compares_tables_row_by_row() {
    let team = Team::new(|call| {
        let is_urgent = call.body()["model"] == "big" && call.user().contains("PIN");
        call.says(json!({ "urgent": is_urgent }).to_string())
    });
    let place = &team.place;
    place.write(
        "rate.md",
        "---\nanthill: {fields: {urgent: boolean}}\n---\nRate {{ text }}.",
    );
    let run = |file: &str, rows: &str, flags: &str| {
        place.write(file, format!("id,text\n{rows}"));
        let line = format!("run rate.md --config anthill.toml --rows {file} --model fake/{flags}");
        place.run(line.split(' ')).ok();
        let job_id = place.run(["job", "list", "--json"]).json()["jobs"][0]["job_id"].take();
        job_id.as_str().expect("an id").to_owned()
    };
    let first = run("a.csv", "1,PIN\n2,Hello\n3,Hello\n", "m");
    let differences = |other: String| {
        let mut diff = place.run(["job", "diff", &first, &other, "--json"]).json();
        let different = diff["different"].as_array_mut().expect("a list");
        different.retain(|each| each["subject"] == "inputs" || each["subject"] == "result");
        different
            .iter()
            .map(|each| json!([each["part"], each["values"]]))
            .collect::<Value>()
    };
    assert_eq!(
        differences(run("copy.csv", "1,PIN\n2,Hello\n3,Hello\n", "m")),
        json!([])
    );
    assert_eq!(
        differences(run("b.csv", "3,Hello\n2,Hello\n1,PIN\n", "m")),
        json!([[
            null,
            [
                "3 rows (0 removed) of a.csv",
                "3 rows (0 added, 0 changed, reordered) of b.csv"
            ]
        ]])
    );
    assert_eq!(
        differences(run("c.csv", "3,Hello\n4,Bye\n5,PIN\n", "big")),
        json!([
            [
                null,
                [
                    "3 rows (1 removed) of a.csv",
                    "3 rows (1 added, 1 changed) of c.csv"
                ]
            ],
            [
                null,
                [
                    "3 rows (1 removed)",
                    "3 rows (1 added, 1 with a different answer)"
                ]
            ],
            ["row 1", ["urgent = false", "urgent = true"]],
        ])
    );
    assert_eq!(
        differences(run("d.csv", "1,PIN\n2,Bye\n3,Hello\n", "m --key id")),
        json!([[
            null,
            [
                "3 rows (0 removed) of a.csv",
                "3 rows (0 added, 1 changed) of d.csv"
            ]
        ]])
    );
}
