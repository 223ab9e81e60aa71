//! Rows that partly fail, and tables that run twice or after a restore.

use anthill_kit::served::Served;

use super::shop::{Shop, list, settled, submit_table, upload};

const MAILS: &str = "id,text\n1,do[mail 1]\n2,do[mail 2]\n";

fn output(node: &Served, job_id: &str) -> String {
    node.admin(("GET", &format!("/v1/jobs/{job_id}/table?format=csv")), None)
        .text()
}

#[test]
fn row_with_a_rejected_write_is_incomplete() {
    let shop = Shop::open();
    let node = shop.daemon();
    let job_id = submit_table(&node, "t", &upload(&node, &MAILS.replace("mail 2", "mail bad")));
    node.wait_until(&job_id, "succeeded");
    let table = output(&node, &job_id);
    let rows: Vec<_> = table.lines().collect();
    assert!(
        rows[1].ends_with(",succeeded,")
            && rows[2].contains(",incomplete,")
            && rows[2].contains("mailbox refused"),
        "{table}"
    );
    let shown = node.place.run(["job", "show", &job_id]).ok();
    assert_eq!(shown.matches(" incomplete ").count(), 1, "{shown}");
}

#[test]
fn persistent_provider_errors_fail_only_their_rows() {
    let shop = Shop::open();
    let rows: Vec<_> = (1..=30)
        .map(|id| {
            format!(
                "{id},{}",
                if [1, 14, 15, 30].contains(&id) {
                    "do[fail now]"
                } else {
                    "a"
                }
            )
        })
        .collect();
    for workers in [1, 8] {
        let (place, config) = shop.place();
        let node = Served::start_in(place, &config.replace("[policy]", "retries_max = 1\n[policy]"));
        let path = upload(&node, &format!("id,text\n{}", rows.join("\n")));
        let mut job = super::shop::job("solo");
        job["rows"] = serde_json::json!({ "path": path, "key": "id" });
        job["work"]["workers_max"] = workers.into();
        let job_id = node.submit(&node.admin_key, &job);
        anthill_kit::wait::wait_for("the end", || {
            (settled(&node, &job_id)["reason"] == "rows_failed").then_some(())
        });
        let table = output(&node, &job_id);
        assert_eq!(
            [",succeeded,", "keeps failing"].map(|word| table.matches(word).count()),
            [26, 4],
            "{table}"
        );
    }
}

#[test]
fn concurrent_runs_of_a_keyed_table_write_once() {
    let shop = Shop::open();
    let node = shop.daemon();
    node.place.run(["pause", "effects"]).ok();
    let path = upload(&node, "id,text\n1,do[switch 1]\n");
    let jobs = [(); 3].map(|()| submit_table(&node, "t", &path));
    for job_id in &jobs {
        node.wait_until(job_id, "paused");
    }
    node.place.run(["resume", "effects"]).ok();
    for job_id in &jobs {
        node.wait_until(job_id, "succeeded");
    }
    assert_eq!(shop.books().writes, ["switch 1"]);
}

#[test]
fn restored_rows_need_approval_and_support_bulk_decisions() {
    let shop = Shop::open();
    let node = shop.daemon();
    node.place.run(["pause", "effects"]).ok();
    let first = submit_table(&node, "t", &upload(&node, MAILS));
    node.wait_until(&first, "paused");
    node.place.run(["backup", "x.backup"]).ok();
    let node = node.again_after(|place| drop(place.run(["restore", "x.backup", "--replace", "--hold"]).ok()));
    node.place.run(["job", "cancel", &first]);
    node.place.run(["resume", "effects"]).ok();

    let path = upload(&node, &format!("{MAILS}3,do[mail 3]\n"));
    let second = submit_table(&node, "t", &path);
    assert_eq!(settled(&node, &second)["reason"], "awaiting_approval");
    let deny = |more: &str| {
        node.place
            .run(format!("approval deny-all --job {second} --tool mail --because sent{more}").split(' '))
    };
    let preview = deny("").ok();
    assert!(
        preview.contains("2 waiting calls") && preview.contains("wording") && preview.contains("restored"),
        "{preview}"
    );
    assert_eq!(deny(" --confirm 3").exit(), Some(2));
    assert_eq!(list(&node, "approvals").len(), 2);
    deny(" --confirm 2").ok();
    node.wait_until(&second, "succeeded");
    assert_eq!(output(&node, &second).matches(",incomplete,").count(), 2);
    assert_eq!(shop.books().writes, ["mail 3"]);

    let third = submit_table(&node, "t", &path);
    node.wait_until(&third, "paused");
    let (place, _) = node.stop();
    place
        .run(
            format!("--config anthill.toml approval approve-all --job {third} --tool mail --confirm 2")
                .split(' '),
        )
        .ok();
    assert_eq!(shop.books().writes.len(), 3);
}

#[test]
fn numeric_row_key_is_not_an_id_prefix() {
    let shop = Shop::open();
    let node = shop.daemon();
    let job_id = submit_table(
        &node,
        "t",
        &upload(&node, "id,text\n1,a\n2,b\n3,c\n4,d\n5,e\n6,f\n"),
    );
    node.wait_until(&job_id, "succeeded");
    for key in ["1", "2", "3"] {
        node.place
            .run(["job", "invalidate", &job_id, key, "--because", "Wrong."])
            .ok();
    }
    let attempts: Vec<_> = list(&node, &format!("jobs/{job_id}/tasks"))
        .iter()
        .map(|task| task["attempt"].clone())
        .collect();
    assert_eq!(attempts, [2, 2, 2, 1, 1, 1]);
}

#[test]
#[ignore = "slow: run by .ci/long"]
fn table_reports_a_failed_subtask_in_a_batch() {
    let shop = Shop::open();
    let node = shop.daemon();
    let idle: Vec<_> = (1..=1000).map(|id| format!("{id},a")).collect();
    let table = format!("id,text\n{}\nlast,plan[switch crash]\n", idle.join("\n"));
    let mut job = super::shop::job("team");
    job["rows"] = serde_json::json!({ "path": upload(&node, &table), "key": "id" });
    let job_id = node.submit(&node.admin_key, &job);
    let job = node.wait_until(&job_id, "succeeded");
    assert!(job["trouble"].to_string().contains("content_filter"), "{job}");
    assert_eq!(output(&node, &job_id).matches(",incomplete,").count(), 1);
}
