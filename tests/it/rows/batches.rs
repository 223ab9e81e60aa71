//! Tests of retries, pauses and crashes in row jobs, both as a single job and split into child jobs.

use anthill_kit::cluster::Cluster;
use anthill_kit::extent::extent;
use anthill_kit::model_server::Protocol;
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;

use super::*;

/// The sizes of a table without and with child jobs.
const SIZES: [usize; 2] = [60, 1060];

#[track_caller]
fn check_complete(team: &Team, rows: usize) {
    let input = team.place.read("t.csv");
    let expected = input
        .lines()
        .skip(1)
        .map(|line| format!("{line},{},succeeded,", &line[5..]));
    assert!(
        output(team).lines().skip(1).eq(expected),
        "{:.2000}",
        output(team)
    );
    let job = &run(team, "job show label --json").json()["job"];
    assert_eq!(
        (&job["tasks_succeeded"], &job["trouble"]),
        (&json!(rows), &Value::Null)
    );
}

#[test]
fn failed_rows_can_be_retried_on_another_model() {
    for rows in SIZES.into_iter().take(extent(1, 2)) {
        let team = table(&numbered(rows, |row| row == 2 || row == rows), echo);
        let partial = run(&team, RUN);
        assert!(
            partial.exit() == Some(3)
                && partial.stderr().contains("AH0517")
                && partial.stdout().contains(&format!("row {rows} in")),
            "{}",
            partial.stdout()
        );
        assert!(partial.stdout().lines().count() < 40 && output(&team).contains("\n0002,bad2,,failed,"));
        assert!(
            run(&team, "job resume label")
                .stderr()
                .contains(&format!("2 of {rows} rows failed"))
        );
        assert_eq!(calls(&team, "job resume label --model fake/big"), 2);
        check_complete(&team, rows);
        assert_eq!(calls(&team, RUN), 0);
        assert!(
            team.place
                .run(["job", "transcript", "label", "row 57"])
                .ok()
                .contains("t57")
        );
        assert_eq!(calls(&team, "job fork label"), 0);
    }
}

#[test]
fn failing_first_rows_pause_the_job_with_partial_output() {
    for rows in SIZES.into_iter().take(extent(1, 2)) {
        let team = table(&numbered(rows, |_| true), echo);
        assert!(run(&team, RUN).stderr().contains("the first 10 rows all failed"));
        assert!(output(&team).ends_with(",,pending,\n") && output(&team).lines().count() == rows + 1);
        assert_eq!(calls(&team, "job resume label --model fake/big"), rows);
        check_complete(&team, rows);
        assert_eq!(calls(&team, &RUN.replace("fake/m", "fake/big")), 0);
    }
}

#[test]
fn budget_pauses_and_kills_lose_and_repeat_nothing() {
    for rows in SIZES {
        let team = table(&numbered(rows, |_| false), echo);
        assert_eq!(run(&team, &format!("{RUN} --budget steps=20")).exit(), Some(3));
        assert_eq!(output(&team).matches("succeeded").count(), 20);
        let resume = "job resume label --budget steps=9999 --config anthill.toml";
        for calls in [rows / 2, rows * 2 / 3] {
            let running = team.place.launch(resume.split(' '));
            wait_for("calls", || (team.model.calls().len() >= calls).then_some(()));
            running.kill();
        }
        team.place.run(resume.split(' '));
        check_complete(&team, rows);
        assert!(team.model.calls().len() <= rows + 2 * 8);
        assert_eq!(
            run(&team, "job show label --json").json()["job"]["spent"]["steps"],
            rows
        );
    }
}

#[test]
fn tenant_accesses_only_its_own_tables_and_models() {
    let Team { model, place } = table(&numbered(2, |row| row == 2), echo);
    place.write("label/label.md", ROLE);
    let served = Served::start_in(
        place,
        &model.config(
            Protocol::Openai,
            "[serve.bundles]\nlabel = \"label\"\n[serve.tenants.web]\nmodels = [\"fake/m\"]\n",
        ),
    );
    let [web, shop] = ["web", "shop"].map(|tenant| served.key(tenant, "developer", tenant));
    let remote = crate::cli::workplace()
        .with_variable("ANTHILL_KEY", &web)
        .with_variable("ANTHILL_SERVER", &served.http);
    remote.write("label.md", ROLE);
    remote.write("t.csv", served.place.read("t.csv"));
    remote.run(RUN.split(' '));
    assert!(
        remote
            .read("anthill-out/label/label.csv")
            .contains("0001,t1,t1,succeeded")
    );
    let calls = model.calls().len();
    assert_ne!(
        remote.run("job resume label --model fake/big".split(' ')).exit(),
        Some(0)
    );

    let submitted = remote
        .run("job events label --json".split(' '))
        .json_lines()
        .remove(0);
    for route in ["rows", "table"] {
        let path = format!(
            "/v1/jobs/{}/{route}",
            submitted["job_id"].as_str().expect("an id")
        );
        assert_eq!(
            [&web, &shop].map(|key| served.call(("GET", &path), Some(key), None).status),
            [200, 404]
        );
    }
    let own = served
        .call(
            ("POST", "/v1/uploads?name=own.jsonl"),
            Some(&shop),
            Some(&json!({ "other": 1 })),
        )
        .json();
    assert!(own["path"].is_string(), "{own}");
    for rows in [
        json!(served.place.path("t.csv")),
        json!({ "path": own["path"], "table": submitted["fields"]["spec"]["rows"]["table"] }),
    ] {
        let job = json!({ "name": "label", "bundle": "label", "model": "fake/m", "rows": rows });
        assert_ne!(
            served.call(("POST", "/v1/jobs"), Some(&shop), Some(&job)).status,
            200
        );
    }
    assert_eq!(model.calls().len(), calls);
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn batches_spread_over_a_cluster_and_survive_node_loss() {
    let Some(postgres) = Postgres::start() else { return };
    let Team { model, place } = table(&numbered(2010, |row| row == 1500), echo);
    let config = model.config(Protocol::Openai, "");
    let mut cluster = Cluster::start(&postgres.url(), 0, "");
    cluster.add(place, &config);
    cluster.add(crate::cli::workplace(), &config);
    let watching = cluster[0].place.launch(RUN.split(' '));
    wait_for("the second batch", || (model.calls().len() > 1100).then_some(()));
    let show = cluster[1].place.run("job show label --json".split(' ')).json();
    assert_ne!(
        show["tasks"][0]["child"]["node"],
        show["tasks"][1]["child"]["node"]
    );
    cluster[0].kill();
    watching.kill();
    let job = show["job"]["job_id"].as_str().expect("an id");
    wait_for("the failed row", || {
        (cluster[1].job(job)["reason"] == "rows_failed").then_some(())
    });
    cluster[1]
        .place
        .run("job resume label --model fake/big".split(' '))
        .ok();
    assert_eq!(
        cluster[1]
            .place
            .read("anthill-out/label/label.csv")
            .matches("succeeded")
            .count(),
        2010
    );
}

#[test]
fn fork_reruns_failed_rows_and_cancel_keeps_results() {
    for rows in SIZES.into_iter().take(extent(1, 2)) {
        let team = table(&numbered(rows, |_| false), |call| {
            if call.number() == 1 {
                call.says("no")
            } else {
                echo(call)
            }
        });
        team.place
            .write("label.md", ROLE.replace("  fields", "  rounds: 0\n  fields"));
        assert_eq!(run(&team, RUN).exit(), Some(3));
        assert_eq!(
            (calls(&team, "job resume label"), calls(&team, "job fork label")),
            (1, 1)
        );
        run(&team, &format!("{RUN} --fresh --budget steps=5"));
        run(&team, "job cancel label").ok();
        assert_eq!(
            run(&team, "job rows label").ok().matches("cancelled").count(),
            rows - 5
        );
    }
}
