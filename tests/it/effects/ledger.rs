//! The effect ledger across attempts, plans and operator commands, checked by the requests that a mock shop receives
//! and their order.

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::wait::{WAIT_MAX, wait_for};
use serde_json::{Value, json};

use crate::served::rig::Served;

/// An amount that the shop rejects.
const REJECTED: u64 = 400;

/// An amount that the shop accepts with a response that is no JSON.
const GARBLED: u64 = 200;

/// An amount for which the shop returns an integer beyond 64 bits.
const LONG: u64 = 64;

/// An amount that the shop never responds to.
const HANGS: u64 = 408;

/// Calls the tool that the goal names twice with equal arguments. Then stalls, unless it was shown earlier effects.
const CLERK: &str = r#"
read -r task
tool=${task#*\"goal\":\"}
call() { printf '{"tool":{"name":"%s","args":{"amount":5}}}\n' "${tool%%\"*}"; }
call; read -r first
call; read -r second
case $task in
*'"effects":[{'*) printf '{"finish":[%s,%s,%s]}\n' "$task" "$first" "$second" ;;
*) sleep 60 ;;
esac
"#;

/// A bundle, and the server that its tools write to.
struct Shop {
    place: Workplace,
    server: ModelServer,
}

impl Shop {
    fn new(plan: &str) -> Self {
        let server = ModelServer::start(|call| match call.body()["amount"].as_u64() {
            Some(REJECTED) => Response::json(400, &json!("too much")),
            Some(GARBLED) => Response::status(200, "text/plain", "OK"),
            Some(LONG) => Response::status(200, "application/json", r#"{"amount": 89014103211118510721}"#),
            Some(HANGS) => Response::raw("").then_pause(WAIT_MAX),
            _ => Response::json(200, &json!({ "amount": 100 + call.number() })),
        });
        let path = anthill::config::environment().remove("PATH").unwrap_or_default();
        let place = crate::cli::workplace().with_variable("PATH", &path.to_string_lossy());
        let url = server.url();
        let host = url.split('/').nth(2).expect("a host");
        let keyed =
            "effect = \"idempotent_write\"\nkey = { header = \"Idempotency-Key\", lifetime = \"1h\" }";
        let undo = "undo = { tool = \"release\", take = { amount = \"result#/amount\" } }";
        for (name, keys) in [
            ("reserve", format!("{keyed}\n{undo}")),
            ("release", keyed.to_owned()),
            ("mail", "effect = \"irreversible\"".to_owned()),
        ] {
            let tool = format!(
                "description = \"Acts.\"\narguments = \"sum\"\nresult = \"json\"\n{keys}\n\
                 url = \"http://{host}/{name}\"\nhosts = [\"{host}\"]\n"
            );
            place.write(format!("shop/tools/{name}.toml"), tool);
        }
        let sum = json!({ "type": "object", "required": ["amount"], "properties": { "amount": { "type": "integer" } } });
        let role = |keys: &str| format!("---\ntools: [reserve, mail]\nanthill:\n  input: none\n{keys}---\n");
        let clerk = role("  output: json\n  run: {program: [sh, programs/clerk], silence_seconds_max: 1}\n");
        let agent = role("  output: text\n  checks: [{program: [\"true\"]}]\n") + "Reserve the amount.\n";
        for (file, text) in [
            ("shop/bundle.toml", "name = \"shop\"\n"),
            ("shop/contracts/sum.json", &sum.to_string()),
            ("shop/programs/clerk", CLERK),
            ("shop/roles/clerk.md", &clerk),
            ("shop/roles/agent.md", &agent),
            ("shop/plans/default.toml", plan),
            ("allow.toml", "default = \"allow\"\n"),
        ] {
            place.write(file, text);
        }
        let shop = Self { place, server };
        shop.set_goal("reserve");
        shop
    }

    /// Adds a role that reads its task into `$task`, and then runs a shell script.
    fn add_program(&self, name: &str, input: &str, script: &str) {
        let run = format!("run: {{program: [sh, programs/{name}]}}");
        let role = format!(
            "---\ntools: [reserve, mail]\nanthill:\n  input: {input}\n  output: json\n  {run}\n---\n"
        );
        self.place.write(format!("shop/roles/{name}.md"), role);
        self.place.write(
            format!("shop/programs/{name}"),
            format!("read -r task\n{script}\n"),
        );
    }

    fn set_goal(&self, goal: &str) {
        let job = format!("name = \"job\"\ngoal = \"{goal}\"\nbundle = \"shop\"\n");
        self.place.write("job.toml", job);
    }
}

/// Returns the requests that a shop has received, as `TOOL AMOUNT`.
fn received(server: &ModelServer) -> Vec<String> {
    let calls = server.calls().into_iter();
    calls
        .map(|call| format!("{} {}", &call.target()[1..], call.body()["amount"]))
        .collect()
}

fn states(place: &Workplace) -> Vec<Value> {
    let listed = place.run(["effect", "list", "--json"]).json();
    let calls = listed["effects"].as_array().expect("a list").iter();
    calls.map(|call| call["state"].clone()).collect()
}

/// Returns the ID of the first request for approval.
fn waiting(place: &Workplace) -> String {
    let listed = place.run(["approval", "list", "--json"]).json();
    let id = listed["approvals"][0]["approval"]["approval_id"].as_str();
    id.expect("an ID").to_owned()
}

fn agent_node(role: &str) -> String {
    format!("[[nodes]]\nid = \"work\"\nkind = \"agent\"\nrole = \"{role}\"\nreview = true\n")
}

fn tool_node(id: &str, tool: &str, amount: u64, keys: &str) -> String {
    format!(
        "[[nodes]]\nid = \"{id}\"\nkind = \"tool\"\ntool = \"{tool}\"\ngiven = {{ amount = {amount} }}\n{keys}\n"
    )
}

#[test]
fn restarted_program_sees_its_earlier_writes_and_results() {
    let shop = Shop::new(&agent_node("clerk"));
    let place = &shop.place;
    place.run(["run", "job.toml"]).ok();
    place
        .run(["job", "invalidate", "job", "work", "--because", "wrong"])
        .ok();
    // Within one run, a program repeats a write on purpose.
    assert_eq!(received(&shop.server), ["reserve 5", "reserve 5"]);
    let keys = shop.server.calls();
    assert_ne!(
        keys[0].header("idempotency-key"),
        keys[1].header("idempotency-key")
    );
    let shown = place.read("anthill-out/job/job.json");
    let work: Value = serde_json::from_str(&shown).expect("JSON");
    for (position, effect) in work[0]["effects"].as_array().expect("a list").iter().enumerate() {
        assert_eq!(
            (&effect["name"], &effect["args"]),
            (&json!("reserve"), &json!({ "amount": 5 }))
        );
        assert_eq!(work[position + 1]["result"]["text"], effect["result"]);
    }
    assert_ne!(work[1], work[2]);
    assert!(states(place).ends_with(&[json!("replayed"), json!("replayed")]));
}

#[test]
fn no_automatic_retry_after_an_irreversible_write() {
    let shop = Shop::new(&agent_node("clerk"));
    shop.set_goal("mail");
    let run = shop.place.run(["run", "job.toml", "--policy", "allow.toml"]);
    assert!(
        run.exit() == Some(1) && run.stderr().contains("irreversible"),
        "{run:?}"
    );
    assert_eq!(states(&shop.place), ["done", "done"]);
    shop.place
        .run(["job", "invalidate", "job", "work", "--because", "try again"])
        .ok();
    assert_eq!(received(&shop.server), ["mail 5", "mail 5"]);
}

#[test]
fn model_write_is_deduplicated_and_its_task_never_reused() {
    let model = ModelServer::start(|call| match call.tool_outcomes().len() {
        1 if call.user().contains("returned:") => call.says("Reserved."),
        count @ 0..2 => call.asks(&[ToolAsk {
            id: ["a", "b"][count],
            name: "reserve",
            args: ["{\"amount\": 5}", "{ \"amount\":5 }"][count],
        }]),
        _ => call.says("Reserved."),
    });
    let shop = Shop::new(&agent_node("agent"));
    let place = &shop.place;
    model.configure(place, Protocol::Openai, "");
    let run = ["run", "job.toml", "--config=anthill.toml", "--model=fake/m"];
    place.run(run).ok();
    let outcomes = model.calls()[2].tool_outcomes();
    assert!(outcomes[1].1.contains("not sent again"), "{outcomes:?}");
    place
        .run([
            "job",
            "invalidate",
            "job",
            "work",
            "--because=wrong",
            "--config=anthill.toml",
        ])
        .ok();
    let prompt = model.calls()[3].user();
    assert!(
        prompt.contains("reserve {\"amount\":5} returned: {\"amount\":10"),
        "{prompt}"
    );
    assert_eq!(received(&shop.server), ["reserve 5"]);

    place.run(run).ok();
    assert_eq!(received(&shop.server), ["reserve 5", "reserve 5"]);
}

#[test]
fn an_undo_gets_all_digits_of_a_long_integer() {
    let plan = [
        "on_failure = \"compensate\"\n".to_owned(),
        tool_node("first", "reserve", LONG, ""),
        tool_node("last", "reserve", REJECTED, "after = [\"first\"]"),
    ];
    let shop = Shop::new(&plan.concat());
    let sum = json!({ "type": "object", "properties": { "amount": { "type": ["number", "string"] } } });
    shop.place.write("shop/contracts/sum.json", sum.to_string());
    let run = shop.place.run(["run", "job.toml"]);
    assert_eq!(
        received(&shop.server),
        ["reserve 64", "reserve 400", r#"release "89014103211118510721""#],
        "{run:?}"
    );
}

#[test]
fn failed_plan_compensates_in_reverse_under_the_policy() {
    let plan = [
        "on_failure = \"compensate\"\n".to_owned(),
        tool_node("last", "reserve", REJECTED, "after = [\"second\"]"),
        tool_node("second", "reserve", 2, "after = [\"first\"]"),
        tool_node("first", "reserve", 1, ""),
    ];
    let shop = Shop::new(&plan.concat());
    let place = &shop.place;
    let rule = "[[rules]]\nname = \"undoing\"\nwhen = \"undo && spent.writes == 2 && args.amount % 2 == 0\"\ndecision = \"ask\"\n";
    place.write("shop/policy.toml", rule);
    place.run(["run", "job.toml"]).refused(3, "AH0510");
    let since = format!("--since={}", SystemClock::new().now());
    let approved = place.run(["approval", "approve", &waiting(place)]);
    let audit = place
        .run(["audit", "calls", "--tool=release", &since, "--json"])
        .json();
    assert_eq!(audit["calls"][0]["approved_by"], json!(["owner"]), "{audit}");
    assert!(approved.stderr().contains("too much"), "{approved:?}");
    assert_eq!(
        received(&shop.server),
        [
            "reserve 1",
            "reserve 2",
            "reserve 400",
            "release 102",
            "release 101"
        ]
    );
    assert_eq!(
        states(place),
        ["compensated", "compensated", "failed", "done", "done"]
    );
    assert_eq!(
        place.run(["job", "list", "--json"]).json()["jobs"][0]["status"],
        "failed"
    );
}

#[test]
fn draft_sends_nothing_and_rejects_open_network_access() {
    let second = "[[nodes]]\nid = \"second\"\nkind = \"tool\"\ntool = \"mail\"\ndeps = [\"first\"]\n\
                  take = { amount = \"first#/amount\" }\n";
    let shop = Shop::new(&(tool_node("first", "reserve", 1, "") + second));
    let place = &shop.place;
    place.write("draft.toml", "[policy]\ndraft = true\n");
    place.run(["run", "job.toml", "--config=draft.toml"]).ok();
    assert_eq!(states(place), ["drafted", "drafted"]);

    let role = place.read("shop/roles/clerk.md");
    place.write(
        "shop/roles/clerk.md",
        role.replace("clerk],", "clerk], may: {network: true},"),
    );
    let refusal = place.run(["run", "job.toml", "--draft"]).refused(2, "AH0125");
    assert!(refusal.contains("`shop/clerk`"), "{refusal}");
    place.write("draft.toml", "[policy]\ndraft_safe = [\"shop/clerk\"]\n");
    place
        .run(["run", "job.toml", "--draft", "--config=draft.toml"])
        .ok();
    assert!(received(&shop.server).is_empty());

    place.run(["run", "job.toml", "--policy=allow.toml"]).ok();
    assert_eq!(received(&shop.server), ["reserve 1", "mail 101"]);
}

#[test]
fn holds_block_writes_and_aborted_ones_are_not_resent() {
    let Shop { place, server } = Shop::new(&tool_node("only", "reserve", HANGS, ""));
    let served = Served::start_in(place, "");
    let place = &served.place;
    let wait_for_requests = |count| wait_for("a request", || (server.calls().len() == count).then_some(()));
    let wait_for_doubts = |count| {
        wait_for("a doubt", || {
            (states(place) == vec!["in_doubt"; count]).then_some(())
        });
    };

    place.run(["pause", "effects"]).ok();
    let _killed = place.launch(["run", "job.toml"]);
    wait_for("the hold", || {
        let why = place.run(["job", "why", "job"]).stdout();
        why.contains("resume effects").then_some(())
    });
    assert!(server.calls().is_empty());
    place.run(["resume", "effects"]).ok();
    wait_for_requests(1);
    place.run(["kill", "effects"]).ok();
    wait_for_doubts(1);
    place.run(["resume", "effects"]).ok();

    let _cancelled = place.launch(["run", "job.toml"]);
    wait_for_requests(2);
    place.run(["job", "cancel", "job"]).ok();
    wait_for_doubts(2);
    let served = served.after_kill();
    wait_for("the killed job's pause", || {
        let jobs = served.place.run(["job", "list", "--json"]).json();
        (jobs["jobs"][1]["status"] == "paused").then_some(())
    });
    assert_eq!(
        (states(&served.place), server.calls().len()),
        (vec![json!("in_doubt"); 2], 2)
    );
}

#[test]
fn question_is_rendered_with_its_subject() {
    let ask = "[[nodes]]\nid = \"ask\"\nkind = \"ask\"\ndeps = [\"first\"]\nchoices = [\"yes\", \"no\"]\n\
               instructions = \"Keep {{ first.amount | default(0) + 1 }} for '{{ goal }}'?\"\n";
    let shop = Shop::new(&(tool_node("first", "reserve", 1, "") + ask));
    assert_eq!(shop.place.run(["run", "job.toml"]).exit(), Some(3));
    let shown = shop.place.run(["job", "show", "job"]).ok();
    for part in ["Keep 102 for 'reserve'?", "\"amount\": 101"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
}

#[test]
fn daemon_policy_cannot_be_bypassed_from_the_cli() {
    let Shop { place, server } = Shop::new(&tool_node("only", "reserve", 1, ""));
    place.write("ask.toml", "default = \"ask\"\n");
    let served = Served::start_in(place, "[policy]\nfile = \"ask.toml\"\n");
    served.place.run(["run", "job.toml"]).refused(3, "AH0510");
    let id = &waiting(&served.place);
    let deny = ["approval", "deny", id, "--because=no", "--policy=allow.toml"];
    assert!(
        served
            .place
            .run(deny)
            .refused(2, "AH0114")
            .contains("its own policy")
    );

    let (place, _) = served.stop();
    for command in [["approval", "approve", id].as_slice(), &["run", "job.toml"]] {
        assert!(place.run(command).refused(2, "AH0114").contains("is not running"));
    }
    assert!(server.calls().is_empty());
}

#[test]
fn deeply_nested_arguments_are_denied_and_can_be_listed() {
    let shop = Shop::new(&agent_node("nester"));
    let nested = format!(r#"{{"amount":5,"x":{}{}}}"#, "[".repeat(123), "]".repeat(123));
    let call = format!(r#"{{"tool":{{"name":"reserve","args":{nested}}}}}"#);
    shop.add_program(
        "nester",
        "none",
        &format!(r#"echo '{call}'; read -r _; echo '{{"finish":1}}'"#),
    );
    let Shop { place, server } = shop;
    let served = Served::start_in(place, "");
    served.place.run(["run", "job.toml"]).ok();
    assert_eq!(
        (states(&served.place), server.calls().len()),
        (vec![json!("denied")], 0)
    );
}

#[test]
fn reworded_item_inherits_its_earlier_writes() {
    let plan = agent_node("lister")
        + "[[nodes]]\nid = \"each\"\nkind = \"map\"\nrole = \"payer\"\ndeps = [\"work\"]\nover = \"work\"\nat = \"/items\"\n\
           [[nodes]]\nid = \"all\"\nkind = \"join\"\ndeps = [\"each\"]\n";
    let shop = Shop::new(&plan);
    shop.add_program(
        "lister",
        "none",
        r#"case $task in *wrong*) item=b ;; esac; echo "{\"finish\":{\"items\":[\"a$item\"]}}""#,
    );
    shop.add_program(
        "payer",
        "item",
        r#"echo '{"tool":{"name":"reserve","args":{"amount":1}}}'; read -r _; echo '{"finish":1}'"#,
    );
    shop.place.run(["run", "job.toml"]).ok();
    shop.place
        .run(["job", "invalidate", "job", "work", "--because=wrong"])
        .ok();
    assert_eq!(states(&shop.place), ["done", "replayed"]);
}

#[test]
fn a_program_whose_arguments_change_after_an_approval_fails() {
    let shop = Shop::new(&agent_node("stamper"));
    let call =
        r#"printf '{"tool":{"name":"mail","args":{"amount":1,"at":"%s"}}}\n' "$(date +%s%N)"; read -r _"#;
    shop.add_program("stamper", "none", call);
    shop.place.run(["run", "job.toml"]).refused(3, "AH0510");
    let approved = shop.place.run(["approval", "approve", &waiting(&shop.place)]);
    assert!(approved.refused(1, "AH0501").contains("diverged") && shop.server.calls().is_empty());
}

#[test]
fn a_program_cannot_finish_without_its_approved_write() {
    let shop = Shop::new(&agent_node("fickle"));
    let script = r#"test -e "$skip" || { echo '{"tool":{"name":"mail","args":{"amount":1}}}'; read -r _; }
echo '{"finish":1}'"#;
    let skip = shop.place.path("flags/skip");
    shop.add_program("fickle", "none", &format!("skip={}\n{script}", skip.display()));
    shop.place.write("flags/other", "");
    let role = shop.place.read("shop/roles/fickle.md");
    let may = format!("], may: {{read: [{}]}}}}", shop.place.path("flags").display());
    shop.place.write("shop/roles/fickle.md", role.replace("]}", &may));
    shop.place.run(["run", "job.toml"]).refused(3, "AH0510");

    shop.place.write("flags/skip", "");
    let approved = shop.place.run(["approval", "approve", &waiting(&shop.place)]);
    let error = approved.refused(1, "AH0501");
    assert!(error.contains("diverged") && error.contains("`mail`"), "{error}");
    assert_eq!(states(&shop.place), ["allowed"]);

    std::fs::remove_file(skip).expect("it exists");
    shop.place.run(["job", "resume", "job"]).ok();
    assert_eq!(received(&shop.server), ["mail 1"]);
}

#[test]
fn undo_that_fails_twice_is_skipped() {
    let plan = tool_node("first", "reserve", 1, "")
        + &tool_node("second", "reserve", GARBLED, "after = [\"first\"]");
    let shop = Shop::new(&plan);
    // A write whose result is no JSON has still succeeded.
    shop.place.run(["run", "job.toml"]).ok();
    for expected in [2, 3] {
        shop.place.run(["job", "compensate", "job"]).refused(1, "AH0512");
        assert_eq!(shop.server.calls().len(), expected);
    }
    assert_eq!(states(&shop.place), ["compensated", "done", "done"]);
}

#[test]
fn bundle_check_warns_of_a_rule_for_an_unknown_tool() {
    let shop = Shop::new(&agent_node("clerk"));
    let rule = "[[rules]]\nname = \"none\"\ntools = [\"mail\", \"mial\"]\ndecision = \"deny\"\n";
    shop.place.write("shop/policy.toml", rule);
    let checked = shop.place.run(["bundle", "check", "shop"]).ok();
    assert!(
        checked.contains("no tool `mial`") && !checked.contains("`mail`"),
        "{checked}"
    );
}

#[test]
fn model_written_plan_cannot_call_a_write_tool() {
    let plan =
        json!({ "nodes": [{ "id": "act", "kind": "tool", "tool": "release", "given": { "amount": 1 } }] });
    let model = ModelServer::start(move |call| call.says(plan.to_string()));
    let shop = Shop::new(&agent_node("agent"));
    model.configure(&shop.place, Protocol::Openai, "");
    shop.place
        .write("job.toml", shop.place.read("job.toml") + "shape = \"model\"\n");
    shop.place
        .run(["run", "job.toml", "--config=anthill.toml", "--model=fake/m"]);
    let revision = model.calls()[1].body().to_string();
    assert!(revision.contains("cannot call `release`"), "{revision}");
    assert!(shop.server.calls().is_empty());
}
