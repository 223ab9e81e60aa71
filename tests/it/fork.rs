//! `anthill job fork`: replay from the parent's record, live execution, and write deduplication.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anthill_kit::finished::Finished;
use anthill_kit::model_server::{ModelServer, Response};
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::shapes::{Gate, Team, is, script};

const CHAIN: &str = r#"{ id = "look", kind = "agent", role = "buyer" }, { id = "tell", kind = "reduce", role = "teller", deps = ["look"] }"#;

/// A buyer that reads a price and pays, a teller that reports it, and the shop that they call.
struct Purchase {
    team: Team,
    shop: ModelServer,
    amount: Arc<AtomicU64>,
    /// Holds back the second call of the model `slow`.
    gate: Gate,
}

impl Purchase {
    /// Runs the job once.
    fn made() -> Self {
        let purchase = Self::prepared();
        purchase.team.result();
        purchase
    }

    fn prepared() -> Self {
        let amount = Arc::new(AtomicU64::new(5));
        let paid = Arc::clone(&amount);
        let gate = Gate::default();
        let held = gate.clone();
        let team = Team::new(move |call| {
            if call.body()["model"] == "slow" && call.tool_outcomes().len() == 1 {
                held.pass();
            }
            if is(call, "buyer") {
                script(
                    call,
                    &[
                        ("price", json!({})),
                        ("pay", json!({ "amount": paid.load(Ordering::SeqCst) })),
                    ],
                )
            } else {
                call.says(format!("report {}", call.number()))
            }
        });
        let shop = ModelServer::start(|call| Response::json(200, &json!({ "number": call.number() })));
        let host = shop.url().replace("http://", "");
        let tool = |name: &str, more: &str| {
            let text = format!(
                "description = \"A call.\"\nurl = \"http://{host}/{name}\"\nhosts = [\"{host}\"]\n{more}\n"
            );
            team.place.write(format!("tools/{name}.toml"), text);
        };
        tool("price", "effect = \"read\"");
        tool(
            "pay",
            "effect = \"idempotent_write\"\narguments = \"payment\"\nkey = { header = \"Idempotency-Key\", lifetime = \"1h\" }",
        );
        team.place.write(
            "contracts/payment.json",
            r#"{"type": "object", "properties": {"amount": {"type": "integer"}}}"#,
        );
        team.role("buyer", "price, pay", "")
            .role("teller", "", "input: outputs");
        team.place.write(
            "knowledge/prior.jsonl",
            r#"{"scope": "work", "polarity": "do", "text": "Solve it by reading the price first."}"#,
        );
        team.plan(CHAIN, "");
        Self {
            team,
            shop,
            amount,
            gate,
        }
    }

    fn calls(&self, tool: &str) -> usize {
        self.shop
            .calls()
            .iter()
            .filter(|call| call.target().contains(tool))
            .count()
    }

    /// Returns the model calls of the buyer and the teller, and the shop's reads and writes.
    fn counts(&self) -> [usize; 4] {
        [
            self.team.calls_of("buyer").len(),
            self.team.calls_of("teller").len(),
            self.calls("price"),
            self.calls("pay"),
        ]
    }
}

fn run(team: &Team, job: &str, more: &[&str]) -> Finished {
    team.place
        .run([&["job", "fork", job, "--config", "anthill.toml", "--json"], more].concat())
}

/// Forks a job, and returns how the fork differs.
#[track_caller]
fn fork(team: &Team, job: &str, more: &[&str]) -> Value {
    let forked = run(team, job, more);
    let last = forked.ok().lines().last().map(serde_json::from_str::<Value>);
    last.expect("a line").expect("JSON")["comparison"].take()
}

fn is_equal(comparison: &Value, subject: &str) -> bool {
    comparison["equal"]
        .as_array()
        .expect("a list")
        .contains(&json!(subject))
}

#[test]
fn unchanged_fork_reproduces_the_result_without_calls() {
    let purchase = Purchase::made();
    let team = &purchase.team;
    let signals = || {
        team.place.run(["knowledge", "list", "--json"]).json()["signals"]
            .as_array()
            .map(Vec::len)
    };
    let known = signals();
    team.place
        .run(["knowledge", "contribute", "work", "--do", "Solve it and haggle."])
        .ok();
    for (job, more) in [("job", &[][..]), ("job", &["--live"]), ("fork-job", &[])] {
        let comparison = fork(team, job, more);
        assert_eq!(purchase.counts(), [3, 1, 1, 1], "{job} {more:?}");
        assert!(
            ["result", "effects", "lessons"]
                .iter()
                .all(|subject| is_equal(&comparison, subject)),
            "{comparison}"
        );
        assert_eq!(comparison["jobs"][1]["spent"]["tokens_in"], 0);
        assert_eq!(comparison["jobs"][1]["draft"], more.is_empty());
    }
    assert!(
        run(team, "fork-job", &["--live"])
            .stderr()
            .contains("a write of the original")
    );
    assert_eq!(signals(), known.map(|known| known + 1));
    let effects = team.place.run(["effect", "list", "--state", "replayed"]).ok();
    assert_eq!(effects.matches("call_").count(), 3, "{effects}");
    let told = team.place.run(["job", "verdict", "fork-job", "tell", "bad"]);
    assert!(
        told.stderr().contains("a fork teaches nothing"),
        "{}",
        told.stderr()
    );
}

#[test]
fn changing_the_last_role_reruns_only_that_role() {
    let purchase = Purchase::made();
    let role = purchase.team.place.read("roles/teller.md");
    purchase
        .team
        .place
        .write("roles/teller.md", format!("{role}Be brief.\n"));
    let comparison = fork(&purchase.team, "job", &["--bundle", "."]);
    assert_eq!(purchase.counts(), [3, 2, 1, 1]);
    assert!(
        !is_equal(&comparison, "result") && is_equal(&comparison, "effects"),
        "{comparison}"
    );
    assert!(
        comparison["different"].to_string().contains("report "),
        "{comparison}"
    );
}

#[test]
fn fork_sends_only_new_writes_and_only_if_live() {
    let purchase = Purchase::made();
    let team = &purchase.team;
    fork(team, "job", &["--at", "tell"]);
    assert_eq!(purchase.counts(), [3, 2, 1, 1]);
    fork(team, "job", &["--at", "look", "--live"]);
    assert_eq!(purchase.counts(), [6, 3, 2, 1]);

    purchase.amount.store(7, Ordering::SeqCst);
    let comparison = fork(team, "job", &["--model", "fake/other"]);
    assert_eq!(purchase.calls("pay"), 1);
    assert_eq!(team.model.calls().pop().expect("a call").body()["model"], "other");
    let different = comparison["different"].as_array().expect("a list");
    let effects = different
        .iter()
        .find(|difference| difference["subject"] == "effects")
        .expect("they differ");
    assert_eq!(effects["values"], json!([r#"{"amount":5}"#, r#"{"amount":7}"#]));
    fork(team, "job", &["--model", "fake/other", "--live"]);
    assert_eq!(purchase.calls("pay"), 2);
}

#[test]
fn a_killed_fork_resumes_as_a_fork() {
    // With the parent's amount a live fork repeats no write, and with another a draft sends none.
    for (mode, amount) in [(&["--live"][..], 5), (&[], 7)] {
        let purchase = Purchase::made();
        let place = &purchase.team.place;
        purchase.amount.store(amount, Ordering::SeqCst);
        let options = [
            "job",
            "fork",
            "job",
            "--model",
            "fake/slow",
            "--config",
            "anthill.toml",
        ];
        let running = place.launch([&options, mode].concat());
        wait_for("the time to kill", || (purchase.counts()[0] == 5).then_some(()));
        running.kill();
        purchase.gate.open();
        place
            .run(["job", "resume", "fork-job", "--config", "anthill.toml"])
            .ok();
        assert_eq!(purchase.counts(), [7, 2, 2, 1], "{mode:?}");
    }
}

#[test]
fn edited_write_matches_original_and_edited_arguments() {
    let purchase = Purchase::prepared();
    let team = &purchase.team;
    let place = &purchase.team.place;
    place.write(
        "policy.toml",
        "[[rules]]\nname = \"large\"\ntools = [\"pay\"]\nwhen = \"args.amount > 3\"\ndecision = \"ask\"\n",
    );
    place.run(["run", "job.toml", "--config", "anthill.toml"]);
    place
        .run([
            "approval",
            "approve",
            "approval_",
            "--args",
            r#"{"amount": 2}"#,
            "--config",
            "anthill.toml",
        ])
        .ok();
    assert!(is_equal(&fork(team, "job", &[]), "result"));
    assert_eq!(purchase.counts(), [3, 1, 1, 1]);
    purchase.amount.store(2, Ordering::SeqCst);
    fork(team, "job", &["--at", "look", "--live"]);
    assert_eq!(purchase.calls("pay"), 1);
}

#[test]
fn attempts_subtasks_and_human_answers_are_replayed() {
    let team = Team::new(|call| {
        if is(call, "boss") {
            script(
                call,
                &[("delegate", json!({ "task": "Count.", "role": "solver" }))],
            )
        } else {
            call.says(format!("answer {}", call.number()))
        }
    });
    team.role("solver", "", "")
        .role("boss", "delegate", "delegates: [solver], input: outputs");
    team.plan(
        r#"{ id = "wide", kind = "agent", role = "solver", width = { n = 3, select = "all" } },
           { id = "sure", kind = "ask", instructions = "Go on?", deps = ["wide"] },
           { id = "lead", kind = "reduce", role = "boss", deps = ["sure"] }"#,
        "",
    );
    team.place.run(["run", "job.toml", "--config", "anthill.toml"]);
    assert!(
        run(&team, "job", &["--live"])
            .stderr()
            .contains("could repeat a write")
    );
    team.place
        .run(["job", "answer", "job", "sure", "yes", "--config", "anthill.toml"])
        .ok();
    let calls = team.model.calls().len();
    assert!(is_equal(&fork(&team, "job", &[]), "result"));
    assert_eq!((calls, team.model.calls().len()), (6, 6));
}

#[test]
fn fork_rejects_open_network_roles_unless_draft_safe() {
    let team = Team::new(|call| call.says("unused"));
    team.role(
        "solver",
        "",
        "run: {program: [echo, done], speaks: text, may: {network: true}}",
    );
    team.plan(r#"{ id = "work", kind = "agent", role = "solver" }"#, "")
        .result();
    for more in [&[][..], &["--live"]] {
        assert!(run(&team, "job", more).stderr().contains("an open network"));
    }
    team.place.write(
        "anthill.toml",
        team.place.read("anthill.toml") + "\n[policy]\ndraft_safe = [\"team/solver\"]\n",
    );
    assert!(is_equal(&fork(&team, "job", &["--live"]), "result"));
}
