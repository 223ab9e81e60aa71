//! Tests of the scope of idempotency keys and of the request hash.

use anthill_contracts::ports::identity::Role;

use super::*;

fn caller(tenant: Option<&str>) -> Caller {
    Caller {
        name: "key ci".to_owned(),
        role: Role::Developer,
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

#[test]
fn tenants_do_not_meet_under_one_key() {
    let tenants = [None, Some("web"), Some("web2")];
    let names = tenants.map(|tenant| name_of(&caller(tenant), "2/k").expect("a key"));
    assert_eq!(names, ["/2/k", "web/2/k", "web2/2/k"]);
    assert!(name_of(&caller(None), "a b").is_err());
}

#[test]
fn the_hash_of_a_request_has_only_what_differs_from_the_defaults() {
    let spec = |more: Value| -> JobSpec {
        let mut job =
            json!({ "name": "j", "goal": "Go.", "plan": { "nodes": [{ "id": "a", "kind": "list" }] } });
        job.as_object_mut()
            .expect("an object")
            .extend(more.as_object().cloned().unwrap_or_default());
        serde_json::from_value(job).expect("a job")
    };
    let asked = spec(json!({ "draft": false, "params": { "n": 0 }, "work": { "workers_max": 3 } }));
    let hashed = r#"{"goal":"Go.","name":"j","params":{"n":0},"plan":{"nodes":[{"id":"a","kind":"list"}]},"work":{"workers_max":3}}"#;
    let mut pruned = json!(asked);
    drop_defaults(&mut pruned, &json!(defaults().expect("the defaults")));
    assert_eq!(canonical_json(&pruned), hashed);
    assert_eq!(hash_of(&asked), Ok(Digest::of(hashed.as_bytes())));

    let admitted = JobSpec {
        submitter: Some("key ci".to_owned()),
        ..asked.clone()
    };
    let older = Digest::of(b"another encoding");
    assert!(is_request_of(&asked, older, &admitted));
    for other in [
        json!({ "params": { "n": 1 } }),
        json!({ "params": { "n": 0 }, "draft": true }),
        json!({ "params": { "n": 0 }, "bundle": "b" }),
    ] {
        assert!(!is_request_of(&spec(other), older, &admitted));
    }
}
