//! Tests of the scope of idempotency keys and of the request hash.

use anthill_contracts::ports::identity::CallerRole;

use super::*;

fn caller(tenant: Option<&str>) -> Caller {
    Caller {
        name: "key ci".to_owned(),
        role: CallerRole::Developer,
        tenant: tenant.map(|name| name.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

#[test]
fn idempotency_keys_are_scoped_to_their_tenant() {
    let tenants = [None, Some("web"), Some("web2")];
    let names = tenants.map(|tenant| scoped_key(&caller(tenant), "2/k").expect("a key"));
    assert_eq!(names, ["/2/k", "web/2/k", "web2/2/k"]);
    assert!(scoped_key(&caller(None), "a b").is_err());
}

#[test]
fn the_request_hash_omits_default_values() {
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
    drop_defaults(&mut pruned, &json!(default_spec().expect("the defaults")));
    assert_eq!(canonical_json(&pruned), hashed);
    assert_eq!(request_hash(&asked), Ok(Digest::of(hashed.as_bytes())));

    let admitted = JobSpec {
        submitter: Some("key ci".to_owned()),
        ..asked.clone()
    };
    let older = Digest::of(b"another encoding");
    assert!(matches_legacy_record(&asked, older, &admitted));
    for other in [
        json!({ "params": { "n": 1 } }),
        json!({ "params": { "n": 0 }, "draft": true }),
        json!({ "params": { "n": 0 }, "bundle": "b" }),
    ] {
        assert!(!matches_legacy_record(&spec(other), older, &admitted));
    }
}
