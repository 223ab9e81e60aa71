//! Approvals, effects and the call audit over HTTP: permissions, tenants, expiry and the audit log.

use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::cli::workplace;
use crate::served::rig::Served;

/// The bundle `shop`. Its writes echo their arguments, except `lose`, whose outcome is never known.
const SHOP: [(&str, &str); 7] = [
    ("bundle.toml", "name = \"shop\"\n"),
    (
        "contracts/order.json",
        r#"{"type": "object", "properties": {"amount": {"type": "integer"}}, "required": ["amount"]}"#,
    ),
    (
        "tools/refund.toml",
        "description = \"Refunds an order.\"\neffect = \"irreversible\"\narguments = \"order\"\nprogram = [\"cat\"]\n",
    ),
    (
        "tools/reserve.toml",
        "description = \"Reserves an amount.\"\neffect = \"idempotent_write\"\narguments = \"order\"\nprogram = [\"cat\"]\n\
         key = { variable = \"KEY\", lifetime = \"1h\" }\nundo = { tool = \"release\" }\n",
    ),
    (
        "tools/release.toml",
        "description = \"Releases an amount.\"\neffect = \"idempotent_write\"\narguments = \"order\"\nprogram = [\"cat\"]\n\
         key = { variable = \"KEY\", lifetime = \"1h\" }\n",
    ),
    (
        "tools/lose.toml",
        "description = \"Crashes.\"\neffect = \"irreversible\"\narguments = \"order\"\nprogram = [\"false\"]\n",
    ),
    ("roles/clerk.md", "---\ntools: [refund]\n---\nRefund the order.\n"),
];

const POLICY: &str = r#"
[[rules]]
name = "urgent"
when = "args.amount == 1"
decision = "ask"
expires = "1s"

[[rules]]
name = "trusted"
tools = ["lose"]
decision = "allow"
"#;

/// A daemon with the bundle, and keys of the tenant `shop`.
struct Shop {
    served: Served,
    developer: String,
    approver: String,
}

impl Shop {
    fn start() -> Self {
        let place = workplace();
        for (file, text) in SHOP {
            place.write(format!("shop/{file}"), text);
        }
        place.write("policy.toml", POLICY);
        let config = "[policy]\nfile = \"policy.toml\"\n[serve.bundles]\nshop = \"shop\"\n";
        let served = Served::start_in(place, config);
        let request = json!({ "name": "approver", "role": "viewer", "tenant": "shop", "approver": true });
        let created = served.call(("POST", "/v1/keys"), Some(&served.admin_key), Some(&request));
        Self {
            developer: served.key("developer", "developer", "shop"),
            approver: text(&created.json()["key"]),
            served,
        }
    }

    #[track_caller]
    fn get(&self, key: &str, path: &str) -> Value {
        let reply = self.served.call(("GET", path), Some(key), None);
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.json()
    }

    #[track_caller]
    fn post(&self, key: &str, path: &str, body: &Value, status: u16) -> Value {
        let reply = self.served.call(("POST", path), Some(key), Some(body));
        assert_eq!(reply.status, status, "{path}: {}", reply.text());
        serde_json::from_slice(&reply.body).unwrap_or_default()
    }

    /// Submits a job that calls one tool, and returns its path.
    #[track_caller]
    fn submit(&self, key: &str, tool: &str, amount: u32) -> String {
        let node = json!({ "id": "act", "kind": "tool", "tool": tool, "given": { "amount": amount } });
        let job = json!({ "name": tool, "goal": "Act.", "bundle": "shop", "shape": "plan", "plan": { "nodes": [node] } });
        format!(
            "/v1/jobs/{}",
            text(&self.post(key, "/v1/jobs", &job, 200)["job_id"])
        )
    }

    /// Waits until a job has this status or this reason.
    #[track_caller]
    fn wait(&self, job: &str, state: &str) {
        wait_for(state, || {
            let row = self.get(&self.developer, job);
            (row["is_led"] == false && (row["status"] == state || row["reason"] == state)).then_some(())
        });
    }

    /// Returns the command and outcome of each entry in the operators' log that is about this object, oldest first.
    fn logged(&self, object: &str) -> Vec<String> {
        let entries = rows(self.get(&self.served.admin_key, "/v1/audit"));
        let own = entries.iter().rev().filter(|entry| entry["object"] == object);
        own.map(|entry| format!("{}: {}", text(&entry["command"]), text(&entry["outcome"])))
            .collect()
    }
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

#[track_caller]
fn rows(mut page: Value) -> Vec<Value> {
    std::mem::take(page["rows"].as_array_mut().expect("a list"))
}

#[test]
fn only_a_tenant_approver_approves_and_only_once() {
    let shop = Shop::start();
    let admin = shop.served.key("admin", "admin", "shop");
    let job = shop.submit(&admin, "refund", 80);
    shop.wait(&job, "awaiting_approval");
    let waiting = rows(shop.get(&shop.developer, "/v1/approvals")).remove(0);
    assert_eq!(waiting["arguments"], json!({ "amount": 80 }));
    let id = text(&waiting["approval"]["approval_id"]);
    let why = shop.get(&shop.developer, &format!("{job}/why"))["reasons"].take();
    assert_eq!((&why[0]["kind"], &why[1]), (&json!("approval"), &Value::Null));
    assert!(text(&why[0]["remedy"]).contains(&id), "{why}");

    let approve = format!("/v1/approvals/{id}/approve");
    let empty = json!({});
    let stranger = shop.served.key("stranger", "admin", "web");
    let unknown = format!("approval_{}", "0".repeat(26));
    let [foreign, missing] = [&id, &unknown].map(|id| {
        let path = format!("/v1/approvals/{id}/approve");
        shop.post(&stranger, &path, &empty, 404)
            .to_string()
            .replace(id, "ID")
    });
    assert_eq!(foreign, missing);
    assert_eq!(shop.get(&stranger, "/v1/effects")["rows"], json!([]));
    shop.post(&shop.developer, &approve, &empty, 403);
    shop.post(&admin, &approve, &empty, 403);
    let edit = |amount: Value| json!({ "arguments": { "amount": amount } });
    shop.post(&shop.approver, &approve, &edit(json!("all")), 400);
    let edited = shop.post(&shop.approver, &approve, &edit(json!(40)), 200);
    assert_eq!(edited["requested"], waiting["arguments"]);
    shop.wait(&job, "succeeded");

    let call = shop.get(
        &shop.developer,
        &format!("/v1/effects/{}", text(&waiting["call_id"])),
    );
    let sent: Value = serde_json::from_str(&text(&call["result"])).expect("the tool echoes JSON");
    assert_eq!((&call["state"], sent), (&json!("done"), json!({ "amount": 40 })));
    shop.post(&shop.approver, &approve, &empty, 404);
    let deny = format!("/v1/approvals/{}/deny", text(&call["approval"]["approval_id"]));
    shop.post(&shop.approver, &deny, &json!({ "because": "too late" }), 409);
    assert_eq!(shop.get(&shop.developer, "/v1/approvals")["rows"], json!([]));

    let audited = rows(shop.get(&admin, "/v1/audit/calls"));
    assert_eq!((audited.len(), &audited[0]["key"]), (1, &call["call_id"]));
    assert_eq!(audited[0]["approved_by"], call["approval"]["approved_by"]);
    let logged = shop.logged(&id);
    assert_eq!(
        (logged.len(), logged[4].as_str()),
        (5, "approval approve --args: asked")
    );
    let trail = &shop.get(&shop.served.admin_key, "/v1/audit/journals")["trail"];
    assert!(
        trail["entries"].as_u64() > Some(5) && trail["flaws"] == json!([]),
        "{trail}"
    );
}

#[test]
fn the_daemon_resumes_a_job_when_its_approval_expires() {
    let shop = Shop::start();
    shop.wait(&shop.submit(&shop.developer, "refund", 1), "failed");
    let expired = rows(shop.get(&shop.developer, "/v1/approvals?state=expired"));
    assert_eq!((expired.len(), &expired[0]["sends"]), (1, &json!(0)));
}

#[test]
fn effects_of_ended_jobs_are_resolved_and_compensated() {
    let shop = Shop::start();
    let lost = shop.submit(&shop.developer, "lose", 5);
    shop.wait(&lost, "effect_in_doubt");
    shop.post(&shop.developer, &format!("{lost}/cancel"), &json!({}), 200);
    let id = text(&shop.get(&shop.developer, "/v1/effects?state=in_doubt")["rows"][0]["call_id"]);
    let resolve = format!("/v1/effects/{id}/resolve");
    let done = json!({ "finding": "done" });
    shop.post(&shop.developer, &resolve, &done, 403);
    let operator = shop.served.key("operator", "operator", "shop");
    assert_eq!(shop.post(&operator, &resolve, &done, 200)["state"], "done");
    shop.post(&shop.approver, &resolve, &json!({ "finding": "failed" }), 409);
    shop.wait(&lost, "cancelled");
    assert_eq!(shop.logged(&id)[0], "effect resolve --done: asked");

    shop.served.place.run(["pause", "effects"]).ok();
    assert_eq!(shop.get(&operator, "/v1/holds")["rows"][0]["scope"], "effects");
    let job = shop.submit(&shop.developer, "reserve", 5);
    shop.wait(&job, "held");
    shop.served.place.run(["resume", "effects"]).ok();
    shop.wait(&job, "succeeded");
    let compensate = format!("{job}/compensate");
    shop.post(&shop.approver, &compensate, &json!({}), 403);
    shop.post(&shop.developer, &compensate, &json!({}), 200);
    shop.wait(&job, "succeeded");
    assert_eq!(shop.get(&shop.developer, &job)["effects"]["compensated"], 1);
    let job_id = job.trim_start_matches("/v1/jobs/");
    assert_eq!(shop.logged(job_id), ["job compensate: asked"]);
}
