//! The live tree, crashes on request, and the strategies by which a lead restarts its members.
//!
//! The lead delegates the members of `team[A|B]` at once. A member `NAME:TOOL` calls that tool, and then waits for the model until the
//! test releases it. One named `quick` does not wait, one named `held` waits before its call too, one named `broken` fails, and
//! one named `slow` fails after a delay.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::postgres::Postgres;
use anthill_kit::served::Served;
use anthill_kit::wait::{WAIT_MAX, wait_for, wait_up_to};
use serde_json::{Value, json};

use crate::effects::shop::{list, post, text};

#[derive(Default)]
struct Books {
    /// By member, how often it has started from its first step.
    starts: BTreeMap<String, u32>,
    /// By member, the start in which it last asked for its answer.
    waiting: BTreeMap<String, u32>,
    writes: Vec<String>,
    is_released: bool,
    holds_writes: bool,
    may_write: bool,
}

struct Team {
    books: Arc<Mutex<Books>>,
    server: ModelServer,
}

fn respond(books: &Mutex<Books>, call: &Call) -> Response {
    let books = || books.lock().expect("a lock");
    if call.target() != "/v1/chat/completions" {
        if call.target() != "/peek" {
            books().writes.push(call.target()[1..].to_owned());
            wait_up_to(WAIT_MAX, || (!books().holds_writes).then_some(()));
        }
        return Response::json(200, &json!("done"));
    }
    let prompt = call.user();
    let script = |start| {
        prompt
            .rsplit_once(start)
            .and_then(|(_, rest)| rest.split(']').next())
    };
    let is_first = call.tool_outcomes().is_empty();
    let Some((member, tool)) = script("member[").and_then(|member| member.split_once(':')) else {
        let members = script("team[")
            .unwrap_or_default()
            .split('|')
            .filter(|_| is_first);
        let tasks: Vec<_> = members
            .map(|member| {
                (
                    member.replace(':', "_"),
                    json!({ "task": format!("member[{member}]") }).to_string(),
                )
            })
            .collect();
        let asks: Vec<_> = tasks
            .iter()
            .map(|(id, args)| ToolAsk {
                id,
                name: "delegate",
                args,
            })
            .collect();
        return if is_first {
            call.asks(&asks)
        } else {
            call.says("Done.")
        };
    };
    if is_first {
        *books().starts.entry(member.to_owned()).or_default() += 1;
        wait_up_to(WAIT_MAX, || (member != "held" || books().may_write).then_some(()));
        return call.asks(&[ToolAsk {
            id: "c",
            name: tool,
            args: "{}",
        }]);
    }
    if member == "slow" {
        wait_up_to(Duration::from_millis(250), || None::<()>);
    }
    if member == "broken" || member == "slow" {
        return Response::json(
            400,
            &json!({ "error": { "code": "content_filter", "message": "content_filter" } }),
        );
    }
    let start = books().starts.get(member).copied().unwrap_or_default();
    books().waiting.insert(member.to_owned(), start);
    wait_up_to(WAIT_MAX, || {
        (member == "quick" || books().is_released).then_some(())
    });
    call.says("Done.")
}

impl Team {
    fn start() -> Self {
        let books = Arc::<Mutex<Books>>::default();
        let shared = Arc::clone(&books);
        let server = ModelServer::start(move |call| respond(&shared, call));
        Self { books, server }
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().expect("a lock")
    }

    fn place(&self, supervise: &str, spread: bool) -> (Workplace, String) {
        let place = Workplace::default();
        let url = self.server.url();
        let host = url.trim_start_matches("http://");
        let keyed = "'idempotent_write'\nkey = { header = 'Idempotency-Key', lifetime = '24h' }";
        for (name, effect) in [("peek", "'read'"), ("mail", keyed), ("pay", "'irreversible'")] {
            let tool =
                format!("description = 'Acts.'\nurl = '{url}/{name}'\nhosts = ['{host}']\neffect = {effect}");
            place.write(format!("team/tools/{name}.toml"), tool);
        }
        place.write(
            "team/boss.md",
            format!("---\nanthill: {{delegates: [hand], {supervise}}}\n---\nLead."),
        );
        place.write(
            "team/hand.md",
            format!("---\ntools: [peek, mail, pay]\nanthill: {{spread: {spread}}}\n---\nWork."),
        );
        place.write("policy.toml", "default = 'allow'");
        let tables = "[policy]\nfile = 'policy.toml'\n[serve.bundles]\nteam = 'team'";
        (place, self.server.config(Protocol::Openai, tables))
    }

    fn daemon(&self, supervise: &str, spread: bool) -> Served {
        let (place, config) = self.place(supervise, spread);
        Served::start_in(place, &config)
    }

    fn submit(&self, node: &Served, members: &str) -> String {
        let holds_writes = self.books().holds_writes;
        *self.books() = Books {
            holds_writes,
            ..Books::default()
        };
        let job = json!({
            "name": "team", "bundle": "team", "model": "fake/m", "goal": format!("team[{members}]"), "work": { "workers_max": 8 },
        });
        node.submit(&node.admin_key, &job)
    }

    /// Waits until these members have started this often, and wait for their answers.
    fn wait_for_starts(&self, expected: &[(&str, u32)]) {
        wait_for(&format!("the starts {expected:?}"), || {
            let books = self.books();
            expected
                .iter()
                .all(|(member, starts)| books.waiting.get(*member) >= Some(starts))
                .then_some(())
        });
    }

    fn finish(&self, node: &Served, job_id: &str) -> BTreeMap<String, u32> {
        self.books().is_released = true;
        node.wait_until(job_id, "succeeded");
        self.books().starts.clone()
    }
}

impl Drop for Team {
    fn drop(&mut self) {
        let mut books = self.books();
        books.is_released = true;
        books.holds_writes = false;
    }
}

fn rows(node: &Served, key: &str) -> Vec<Value> {
    let tree = node.call(("GET", "/v1/tree"), Some(key), None).json();
    let nodes = tree["nodes"].as_array().expect("a list").iter();
    nodes
        .flat_map(|node| node["actors"].as_array().expect("a list").clone())
        .collect()
}

/// Returns the running actor with a name, or the agent of a member.
fn running(node: &Served, name: &str) -> Value {
    wait_for(&format!("{name} to run"), || {
        let is_named = |row: &Value| {
            row["name"] == name || text(&row["assignment"]).starts_with(&format!("member[{name}:"))
        };
        rows(node, &node.admin_key)
            .into_iter()
            .find(|row| is_named(row) && row["state"] == "running")
    })
}

fn crash(node: &Served, name: &str) {
    post(node, "tree/crash", &json!({ "actor": running(node, name)["id"] }));
}

/// Returns the members that OTP restarts when one crashes.
fn restarted_by_otp(strategy: &str, members: usize, crashed: usize) -> std::ops::Range<usize> {
    match strategy {
        "one_for_one" => crashed..crashed + 1,
        "rest_for_one" => crashed..members,
        _ => 0..members,
    }
}

#[test]
fn restart_strategies_match_otp() {
    const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];
    let mut dice = fastrand::Rng::with_seed(87);
    for (strategy, spread) in ["one_for_one", "one_for_all", "rest_for_one"]
        .into_iter()
        .flat_map(|strategy| [(strategy, false), (strategy, true)])
    {
        let team = Team::start();
        let node = team.daemon(
            &format!("supervise: {{strategy: {strategy}, backoff: 1ms}}"),
            spread,
        );
        let job_id = team.submit(&node, "a:peek|b:peek|quick:peek|c:peek|d:peek");
        let mut expected = MEMBERS.map(|member| (member, 1));
        team.wait_for_starts(&expected);
        wait_for("one member to finish", || {
            list(&node, &format!("jobs/{job_id}/tasks"))
                .into_iter()
                .find(|task| task["status"] == "succeeded")
        });
        let mut victims = [
            "member",
            "member",
            "member",
            "blackboard",
            "knowledge",
            "executor",
            "lead",
        ];
        dice.shuffle(&mut victims);
        for victim in victims {
            if victim != "member" {
                // The actors of the runtime restart alone, and no member starts over.
                crash(&node, victim);
                wait_for("its restart", || {
                    (running(&node, victim)["restarts"] == 1).then_some(())
                });
                continue;
            }
            let crashed = dice.usize(..MEMBERS.len());
            crash(&node, MEMBERS[crashed]);
            for (_, starts) in &mut expected[restarted_by_otp(strategy, MEMBERS.len(), crashed)] {
                *starts += 1;
            }
            team.wait_for_starts(&expected);
        }
        let restarts: u32 = expected.iter().map(|(_, starts)| starts - 1).sum();
        let expected = expected
            .into_iter()
            .chain([("quick", 1)])
            .map(|(member, starts)| (member.to_owned(), starts));
        assert_eq!(
            team.finish(&node, &job_id),
            expected.collect(),
            "{strategy}, spread: {spread}"
        );
        let counter = format!("anthill_supervisors_restarts_total{{strategy=\"{strategy}\",kind=\"agent\"}}");
        assert_eq!(
            node.metric(&counter),
            Some(restarts.into()),
            "{strategy}, spread: {spread}"
        );
    }
}

#[test]
fn crash_is_reported_and_loses_no_step_by_default() {
    let team = Team::start();
    let node = team.daemon("", false);
    let job_id = team.submit(&node, "a:peek|b:peek");
    team.wait_for_starts(&[("a", 1), ("b", 1)]);
    node.place.run(["tree", "--crash", "boss"]).refused(6, "AH0412");
    node.place.run(["tree", "--crash", "boss-sub2"]).ok();
    let row = wait_for("the restart", || {
        Some(running(&node, "b")).filter(|row| row["restarts"] == 1 && row["mailbox"] == 0)
    });
    assert_eq!(row["role"], "hand");
    let tree = node.place.run(["tree", &job_id]).ok();
    assert!(
        tree.contains("└ hand boss-sub2") && tree.contains("last cause: crashed on request"),
        "{tree}"
    );
    assert!(team.finish(&node, &job_id).values().all(|starts| *starts == 1));
    let shown = node.place.run(["job", "show", &job_id]).ok();
    assert!(
        shown.contains("boss-sub2 (member[b:peek]): 1 restart; last cause: crashed on request"),
        "{shown}"
    );
    assert!(
        node.log()
            .lines()
            .any(|line| line.contains("restarting an agent") && line.contains("crashed on request"))
    );
    assert!(node.place.run(["audit", "list"]).ok().contains("tree crash"));
}

#[test]
fn a_tenant_sees_and_crashes_only_its_own_actors() {
    let team = Team::start();
    let node = team.daemon("", false);
    team.submit(&node, "a:peek");
    let agent = running(&node, "a")["id"].clone();
    let other = node.key("other", "admin", "other");
    assert_eq!(rows(&node, &other).len(), 1);
    let viewer = node.key("viewer", "viewer", "default");
    assert!(rows(&node, &viewer).iter().any(|row| row["id"] == agent));
    for (key, actor, status) in [
        (&other, &agent, 404),
        (&other, &json!("knowledge"), 404),
        (&viewer, &agent, 403),
    ] {
        let reply = node.call(
            ("POST", "/v1/tree/crash"),
            Some(key),
            Some(&json!({ "actor": actor })),
        );
        assert_eq!(reply.status, status, "{}", reply.text());
    }
}

#[test]
fn restart_awaits_an_in_flight_write_without_repeating_it() {
    for spread in [false, true] {
        let team = Team::start();
        let node = team.daemon("supervise: {strategy: one_for_all}", spread);
        team.books().holds_writes = true;
        let job_id = team.submit(&node, "a:mail|b:peek");
        team.wait_for_starts(&[("b", 1)]);
        wait_for("the write", || team.books().writes.first().cloned());
        crash(&node, "b");
        wait_for("the wait", || {
            rows(&node, &node.admin_key)
                .into_iter()
                .find(|row| row["state"] == "restarting")
        });
        assert!(team.books().starts.values().all(|starts| *starts == 1));
        team.books().holds_writes = false;
        team.wait_for_starts(&[("a", 2), ("b", 2)]);
        team.finish(&node, &job_id);
        assert_eq!(team.books().writes, ["mail"]);
    }
}

#[test]
fn an_irreversible_write_or_too_many_restarts_escalate() {
    for spread in [false, true] {
        let team = Team::start();
        let node = team.daemon(
            "supervise: {strategy: one_for_all, restarts: 2, backoff: 1ms}",
            spread,
        );
        let job_id = team.submit(&node, "a:pay|b:peek");
        team.wait_for_starts(&[("a", 1), ("b", 1)]);
        crash(&node, "b");
        let job = node.wait_until(&job_id, "failed");
        assert!(
            text(&job["detail"]).contains("`boss-sub1` cannot start over after its irreversible write"),
            "{job}"
        );
        assert_eq!(team.books().writes, ["pay"]);

        let job = node.wait_until(&team.submit(&node, "broken:peek"), "failed");
        assert!(text(&job["detail"]).contains("limit of restarts (2 in"), "{job}");
        assert_eq!(team.books().starts["broken"], 3);
    }
}

#[test]
fn blackboard_crashes_fail_a_job_but_knowledge_crashes_do_not() {
    let team = Team::start();
    let node = team.daemon("", false);
    let job_id = team.submit(&node, "a:peek");
    team.wait_for_starts(&[("a", 1)]);
    for _ in 0..4 {
        crash(&node, "blackboard");
    }
    assert!(text(&node.wait_until(&job_id, "failed")["detail"]).contains("blackboard crashed"));
    let job_id = team.submit(&node, "b:peek");
    for _ in 0..6 {
        crash(&node, "knowledge");
    }
    team.finish(&node, &job_id);
}

#[test]
fn any_cluster_node_can_show_and_crash_any_actor() {
    let Some(postgres) = Postgres::start() else { return };
    let team = Team::start();
    let mut cluster = Cluster::start(&postgres.database(), 0, "");
    for (place, config) in [(); 2].map(|()| team.place("supervise: {strategy: rest_for_one}", true)) {
        cluster.add(place, &config);
    }
    let job_id = team.submit(&cluster[0], "a:peek|b:peek|c:peek");
    team.wait_for_starts(&[("a", 1), ("b", 1), ("c", 1)]);
    for (node, other) in [(&cluster[0], "two:executor"), (&cluster[1], "one:executor")] {
        wait_for("the other node", || {
            rows(node, &node.admin_key)
                .into_iter()
                .find(|row| row["id"] == other)
        });
        post(node, "tree/crash", &json!({ "actor": other }));
    }
    crash(&cluster[1], "b");
    team.wait_for_starts(&[("b", 2), ("c", 2)]);
    assert_eq!(
        team.finish(&cluster[1], &job_id)
            .into_values()
            .collect::<Vec<_>>(),
        [1, 2, 2]
    );
}

#[test]
fn pending_restart_survives_a_lead_crash() {
    for spread in [false, true] {
        let team = Team::start();
        let node = team.daemon("supervise: {strategy: one_for_all}", spread);
        let job_id = team.submit(&node, "a:pay|held:mail");
        team.wait_for_starts(&[("a", 1)]);
        team.books().holds_writes = true;
        team.books().may_write = true;
        wait_for("the second write", || team.books().writes.get(1).cloned());
        crash(&node, "a");
        wait_for("the fault in the journal", || {
            let restarts = node.admin(("GET", &format!("/v1/jobs/{job_id}/restarts")), None);
            restarts.text().contains("crashed on request").then_some(())
        });
        post(&node, "tree/crash", &json!({ "actor": format!("{job_id}:lead") }));
        team.books().holds_writes = false;
        let job = node.wait_until(&job_id, "failed");
        assert!(
            text(&job["detail"]).contains("after its irreversible write"),
            "{job}"
        );
        assert_eq!(team.books().starts["a"], 1);
    }
}

#[test]
fn child_jobs_are_not_counted_as_open_jobs() {
    let team = Team::start();
    let node = team.daemon("", true);
    team.books().holds_writes = true;
    team.submit(&node, "a:mail|b:peek");
    team.wait_for_starts(&[("b", 1)]);
    let jobs = |state: &str| {
        node.metric(&format!(
            "anthill_supervisors_open_jobs{{tenant=\"default\",state=\"{state}\"}}"
        ))
    };
    wait_for("the census", || jobs("running").filter(|running| *running > 0.0));
    assert_eq!(
        ["running", "waiting", "asking"].map(jobs),
        [1.0, 0.0, 0.0].map(Some)
    );
}

#[test]
fn a_member_that_never_reaches_the_limit_of_a_period_restarts_20_times() {
    let team = Team::start();
    let node = team.daemon("supervise: {restarts: 5, within: 1s, backoff: 0s}", false);
    let job = node.wait_until(&team.submit(&node, "slow:peek"), "failed");
    assert!(text(&job["detail"]).contains("restarted 20 times"), "{job}");
    assert_eq!(team.books().starts["slow"], 21);
}

#[test]
fn the_fourth_crash_stops_a_leads_job_and_an_executors_node() {
    let team = Team::start();
    let mut node = team.daemon("", false);
    let job_id = team.submit(&node, "a:peek");
    team.wait_for_starts(&[("a", 1)]);
    let crash_four_times = |name| {
        for restarts in 0..4 {
            wait_for("the restart", || {
                (running(&node, name)["restarts"] == restarts).then_some(())
            });
            crash(&node, name);
        }
    };
    crash_four_times("lead");
    wait_for("the job to stop", || {
        (node.job(&job_id)["status"] != "running").then_some(())
    });
    team.books().is_released = true;
    node.place.run(["job", "resume", &job_id]).ok();
    team.finish(&node, &job_id);
    crash_four_times("executor");
    wait_for("the node to stop", || node.has_ended().then_some(()));
}

#[test]
fn a_job_runs_while_the_knowledge_actor_is_down() {
    let team = Team::start();
    let node = team.daemon("", false);
    // Each crash doubles the backoff.
    for _ in 0..8 {
        crash(&node, "knowledge");
    }
    team.finish(&node, &team.submit(&node, "quick:peek"));
}

#[test]
fn the_tree_shows_100_jobs_and_counts_the_others() {
    let team = Team::start();
    let node = team.daemon("", false);
    for _ in 0..101 {
        team.submit(&node, "a:peek");
    }
    let leads = rows(&node, &node.admin_key)
        .into_iter()
        .filter(|row| row["name"] == "lead");
    assert_eq!(leads.count(), 100);
    assert_eq!(
        node.admin(("GET", "/v1/tree"), None).json()["nodes"][0]["omitted"],
        1
    );
}
