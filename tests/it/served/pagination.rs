//! Tests of reading a job's data in parts: paginated lists, artifact versions and diffs between versions.

use serde_json::{Value, json};

use super::commands::{documents, listed};
use super::rig::Served;

#[test]
fn job_data_is_readable_by_page_and_version() {
    let served = Served::start("");
    documents(&served.place);
    served.place.run(["run", "job.toml", "--quiet"]).ok();
    let job = listed(&served.place).remove(0);
    let job_id = job["job_id"].as_str().expect("an id");
    let ask = |part: &str| {
        let path = format!("/v1/jobs/{job_id}/{part}");
        let reply = served.call(("GET", &path), Some(&served.admin_key), None);
        assert_eq!(reply.status, 200, "{part}: {}", reply.text());
        reply
    };
    let rows = |list: &str| {
        let page = ask(list).json();
        (
            page["rows"].as_array().expect("a list").clone(),
            page["next"].clone(),
        )
    };
    for list in ["tasks", "steps", "artifacts"] {
        let mut walked = Vec::new();
        let mut from = json!("0");
        while let Some(place) = from.as_str() {
            let (page, next) = rows(&format!("{list}?limit=1&from={place}"));
            walked.extend(page);
            from = next;
        }
        assert!(walked.len() > 1, "void: {list}");
        assert_eq!((walked, Value::Null), rows(list), "{list}");
    }

    let plan = ask("plan").json();
    assert!(
        plan["nodes"].as_array().is_some_and(|nodes| !nodes.is_empty()),
        "{plan}"
    );
    let (artifacts, _) = rows("artifacts");
    let posted = ask("artifacts/events").text();
    assert_eq!(
        posted.matches("event: artifact\n").count(),
        artifacts.len(),
        "{posted}"
    );
    let [older, newer] =
        [0, 1].map(|place: usize| artifacts[place]["version"]["body"].as_str().expect("a hash"));
    let differs = ask(&format!("bodies/{newer}/diff?from={older}")).text();
    let head = format!("--- {older}\n+++ {newer}\n@@ ");
    assert!(differs.starts_with(&head), "{differs}");
}
