//! Tests of a fleet of local daemons: knowledge replicates between them until it is revoked.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::cli::Workplace;
use anthill_kit::extent::{endurance, extent};
use anthill_kit::fault_proxy::{FaultProxy, NetFault};
use anthill_kit::model_server::{ModelServer, Protocol, Response};
use anthill_kit::wait::{WAIT_MAX, wait_for};
use serde_json::{Value, json};

use super::budgets::{daemon_in, submit};
use super::commands::shell;
use super::rig::Served;
use crate::bundles::{invoices, repair};
use crate::cli::workplace;
use crate::manual::commands;

/// Links are taken at any free port.
pub(crate) const FLEET: &str = "[fleet]\nlisten = \"127.0.0.1:0\"\n";

/// The same for a command, which does not know the configuration of the daemon.
const ANY_PORT: [&str; 2] = ["--listen", "127.0.0.1:0"];

/// A program that proposes a lesson and hands its item in.
const WORKER: &str = r#"read -r task
echo '{"propose":{"polarity":"do","text":"Look into the cellar first."}}'
echo '{"finish":"done"}'
"#;

/// Calls of a tool that another node has found to give no answer, usually and in full.
const CALLS: (usize, usize) = (50, 500);

/// Has a program call the tool `rates` as often as its job says, and tell what has come of that.
const ASK: &str = r#"read -r task
times=${task##*\"times\":}
times=${times%%[!0-9]*}
answered=0 stopped=0 call=0
while [ "$call" -lt "$times" ]; do
    call=$((call + 1))
    printf '{"tool":{"name":"rates","args":{"day":"%s"}}}\n' "$call"
    read -r result
    case $result in
    *'"ok":true'*) answered=$((answered + 1)) ;;
    *known_bad*) stopped=$((stopped + 1)) ;;
    esac
done
printf '{"finish":"%s answered, %s stopped"}\n' "$answered" "$stopped"
"#;

/// Signals that are revoked together, usually and in full, and the nodes of their fleet.
const REVOKED: [(usize, usize); 2] = [(100, 2), (1000, 5)];

/// How soon a revocation has reached every node. Where other tests share the machine, much of that is waiting for it.
const REVOKED_WITHIN: [Duration; 3] = [WAIT_MAX, WAIT_MAX, Duration::from_secs(2)];

/// Signals whose texts are alike would count as one.
const SYLLABLES: [&str; 16] = [
    "ba", "co", "du", "fe", "gi", "ha", "jo", "ku", "le", "mi", "no", "pa", "re", "su", "ti", "vo",
];

/// Pairs of folders, usually, in full and where there is time.
const PAIRS: [usize; 3] = [1, 2, 20];

/// The first row of a list that has this text in it.
fn row(served: &Served, path: &str, text: &str) -> Option<Value> {
    let reply = served.call(("GET", path), Some(&served.admin_key), None).json();
    let mut rows = reply["rows"].as_array()?.iter();
    rows.find(|row| row.to_string().contains(text)).cloned()
}

/// A signal, by what it says.
fn signal(served: &Served, text: &str) -> Option<Value> {
    row(served, "/v1/knowledge/signals?limit=100000", text)
}

/// A node as a daemon sees it.
fn node(served: &Served, name: &str) -> Option<Value> {
    row(served, "/v1/nodes", &format!("\"name\":\"{name}\""))
}

/// Waits until a daemon sees a node in this state.
#[track_caller]
pub(crate) fn wait_for_state(served: &Served, name: &str, state: &str) {
    wait_for(&format!("{name} to be {state}"), || {
        node(served, name).filter(|node| node["state"] == state)
    });
}

#[test]
fn each_node_reports_its_build_commit() {
    let commit = env!("ANTHILL_COMMIT");
    if Path::new(env!("CARGO_MANIFEST_DIR")).join(".git").exists() {
        assert!(
            commit.len() == 9 && u64::from_str_radix(commit, 16).is_ok(),
            "{commit}"
        );
    }
    let [one, two] = [(); 2].map(|()| Served::start(FLEET));
    join(&one, &two);
    let listed = one.place.run(["node", "list"]).ok();
    assert_eq!(listed.matches(commit).count(), 2, "{listed}");
    let nodes = one.place.run(["node", "list", "--json"]).json();
    assert_eq!(nodes["nodes"][1]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(nodes["nodes"][1]["commit"], commit);
    let metrics = one
        .call(("GET", "/v1/metrics"), Some(&one.admin_key), None)
        .text();
    let info = metrics
        .lines()
        .find(|line| line.starts_with("anthill_daemon_build_info{"));
    assert!(
        info.is_some_and(|line| line.contains(&format!("commit=\"{commit}\""))),
        "{info:?}"
    );
}

/// Has a node join under this name, and answers its token; `tenants` are flags that say for whom it may work.
#[track_caller]
pub(crate) fn enter(
    keeper: &Served,
    address: &str,
    place: &Workplace,
    name: &str,
    tenants: &[&str],
) -> String {
    let make = ["node", "join-token"];
    let token = keeper.place.run(make.iter().chain(tenants)).ok();
    let token = token.trim_end().to_owned();
    let join = ["node", "join", address, &token, "--name", name];
    place.run(join.iter().chain(&ANY_PORT)).ok();
    token
}

/// Two daemons that run already come to a fleet. Answers where the first one takes links, and the token of the second one.
pub(crate) fn join(one: &Served, two: &Served) -> [String; 2] {
    join_for(one, two, &[])
}

/// A daemon that runs already begins a fleet. Answers where it takes links.
pub(super) fn begin(one: &Served) -> String {
    let begin = ["node", "ca", "init", "--name", "one"];
    one.place.run(begin.iter().chain(&ANY_PORT)).ok();
    wait_for("the links of the first node", || {
        let address = node(one, "one")?["address"].as_str()?.to_owned();
        (!address.is_empty()).then_some(address)
    })
}

/// The same as [`join`], with flags that say for whom the second one may work.
fn join_for(one: &Served, two: &Served, tenants: &[&str]) -> [String; 2] {
    let address = begin(one);
    let token = enter(one, &address, &two.place, "two", tenants);
    wait_for_state(one, "two", "up");
    wait_for_state(two, "one", "up");
    [address, token]
}

#[track_caller]
pub(crate) fn wait_for_same_knowledge(one: &Served, two: &Served) {
    let known = |served: &Served| {
        served.place.run(["knowledge", "export", "known", "--quiet"]).ok();
        fs::read(served.place.path("known")).expect("it was written")
    };
    wait_for("the same knowledge", || (known(one) == known(two)).then_some(()));
}

fn teach(served: &Served, text: &str, share: &str) {
    let contribute = ["knowledge", "contribute", "read", "--do", text, "--share", share];
    served.place.run(contribute).ok();
}

/// A job whose agents propose a lesson.
fn run_job(place: &Workplace) {
    place.write("work/bundle.toml", "name = \"work\"\n");
    place.write(
        "work/roles/worker.md",
        "---\nname: worker\nanthill:\n  input: item\n  run: {program: [sh, programs/work]}\n  \
         checks: [{program: [sh, programs/check]}]\n---\n",
    );
    place.write("work/programs/work", WORKER);
    place.write("work/programs/check", "exit 0\n");
    place.write(
        "work/job.toml",
        "name = \"work\"\ngoal = \"Look around.\"\nshape = \"plan\"\nbundle = \".\"\n\
         [[plan.nodes]]\nid = \"each\"\nkind = \"map\"\nrole = \"worker\"\nitems = [\"cellar\", \"roof\"]\nreview = true\n\
         [[plan.nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"join\"\ndeps = [\"each\"]\n",
    );
    place.run(["run", "work/job.toml", "--quiet"]).ok();
}

#[test]
fn knowledge_replicates_between_daemons() {
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    join(&one, &two);
    teach(&one, "Ask the porter for his key.", "private");
    run_job(&one.place);
    let of_job = "Look into the cellar first";
    wait_for("the lesson of the job", || signal(&two, of_job));
    teach(&one, "Count the windows from outside.", "tenant");
    let told = wait_for("the lesson of a person", || signal(&two, "windows"));
    assert_eq!(signal(&two, "porter"), None, "it came before, and is private");

    let two = two.after_kill_and(|| teach(&one, "Draw the stairs last.", "tenant"));
    for known in [of_job, "windows"] {
        assert!(signal(&two, known).is_some(), "{known}");
    }
    wait_for("what was said meanwhile", || signal(&two, "stairs"));

    wait_for_state(&one, "two", "up");
    let id = told["signal"].as_str().expect("an id");
    let shown = two.place.run(["knowledge", "show", id]).ok();
    assert!(shown.contains(", node one;"), "{shown}");
    let revoke = ["knowledge", "revoke", "--signal", id, "--json"];
    let reach = one.place.run(revoke).json();
    assert_eq!(reach["elsewhere"]["nodes"], 1, "{reach}");
    wait_for("the revocation", || {
        signal(&two, "windows").filter(|row| row["state"] == "quarantined")
    });
    two.place.run(["knowledge", "revoke", "--node", "one"]).ok();
    wait_for("the revocation of all that the first one has taught", || {
        signal(&one, "stairs").filter(|row| row["state"] == "quarantined")
    });
}

/// A node that joined later did not know the key of a revoked one, nor one that a node had lost. It refused what these had signed,
/// and used a lesson that all others had taken back.
#[test]
fn late_joiner_accepts_facts_signed_by_retired_keys() {
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    let [address, _] = join(&one, &two);
    teach(&one, "Count the windows from outside.", "tenant");
    let told = wait_for("the lesson", || signal(&two, "windows"));
    let id = told["signal"].as_str().expect("an id");
    two.place.run(["knowledge", "revoke", "--signal", id]).ok();
    teach(&two, "Draw the stairs last.", "tenant");
    wait_for_same_knowledge(&one, &two);

    let two = two.again_after(|place| {
        fs::remove_dir_all(place.path(".anthill/fleet")).expect("it is there");
        enter(&one, &address, place, "two", &["--node", "two"]);
    });
    teach(&two, "Ask the porter for his key.", "tenant");
    wait_for("what the new key has signed", || signal(&one, "porter"));
    one.place.run(["node", "revoke", "two"]).ok();
    wait_for_state(&one, "two", "revoked");

    let three = Served::start(FLEET);
    enter(&one, &address, &three.place, "three", &[]);
    wait_for_same_knowledge(&one, &three);
    let state = signal(&three, "windows").map(|row| row["state"].clone());
    assert_eq!(state, Some(json!("quarantined")));
}

/// `.ci/long` names the program of an earlier commit.
#[test]
#[ignore = "run by .ci/long: needs the program of an earlier commit"]
fn daemons_of_two_versions_exchange_in_both_directions() {
    let program = anthill::config::environment().remove("ANTHILL_OTHER_VERSION");
    let program = program.expect("ANTHILL_OTHER_VERSION names the other program");
    for keeper_is_other in [true, false] {
        let mut pair = [
            Served::start(FLEET),
            Served::start_in(Workplace::new(&program), FLEET),
        ];
        pair.rotate_left(usize::from(keeper_is_other));
        let [one, two] = &pair;
        join(one, two);
        run_job(&one.place);
        teach(two, "Count the windows from outside.", "tenant");
        wait_for("the lesson of the job", || {
            signal(two, "Look into the cellar first")
        });
        let told = wait_for("the lesson of a person", || signal(one, "windows"));
        let id = told["signal"].as_str().expect("an id");
        one.place.run(["knowledge", "revoke", "--signal", id]).ok();
        wait_for("the revocation", || {
            signal(two, "windows").filter(|row| row["state"] == "quarantined")
        });
    }
}

/// A node had only to say that it works for a tenant, and was given everything of it.
#[test]
fn node_shares_only_the_tenants_in_its_certificate() {
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    join_for(&one, &two, &["--tenant", "web"]);
    let listed = node(&one, "two").expect("it is up");
    assert_eq!(listed["tenants"], json!(["web"]));
    // Both work for both tenants.
    for (served, ops, web) in [
        (&one, "Count the alarms by hour.", "Follow the links of the menu."),
        (
            &two,
            "Restart the oldest server.",
            "Quote the footer of the page.",
        ),
    ] {
        for (tenant, text) in [("ops", ops), ("web", web)] {
            let contribute = [
                "knowledge",
                "contribute",
                "read",
                "--do",
                text,
                "--tenant",
                tenant,
            ];
            served.place.run(contribute).ok();
        }
    }
    wait_for("what the first one knows", || signal(&two, "of the menu"));
    wait_for("what the second one knows", || signal(&one, "the footer"));
    assert_eq!([signal(&two, "alarms"), signal(&one, "oldest")], [None, None]);
    let told = signal(&two, "the footer").expect("it has said it");
    let id = told["signal"].as_str().expect("an id");
    let reach = two
        .place
        .run(["knowledge", "revoke", "--signal", id, "--json"])
        .json();
    assert_eq!(reach["elsewhere"]["unanswered"], json!(["one"]), "{reach}");
}

/// Has agents work on pairs of folders, and answers how much more of the second one they do where another node has worked on
/// the first than where none has. The work of the same node must not help more than that, as far as so many pairs can tell.
#[track_caller]
fn gain_by_another_node(
    done: &str,
    generate: impl Fn(&Workplace, usize, &str),
    work: impl Fn(&Workplace, &str, &str) -> f64,
) -> f64 {
    let pairs = endurance(PAIRS);
    let mut sums = [0.0; 3];
    for pair in 1..=pairs {
        let one = Served::start(FLEET);
        let two = Served::start(FLEET);
        join(&one, &two);
        let alone = workplace();
        let untaught = workplace();
        for place in [&one.place, &alone] {
            generate(place, 2 * pair, "first");
            work(place, "first", "");
        }
        wait_for_same_knowledge(&one, &two);
        let ways = [
            (&two.place, ""),
            (&alone, ""),
            (&untaught, "[knowledge]\nuse = false\n"),
        ];
        for (sum, (place, more)) in sums.iter_mut().zip(ways) {
            generate(place, 2 * pair + 1, "second");
            *sum += work(place, "second", more);
        }
    }
    let [after_another, after_itself, without] = sums.map(|sum| sum / pairs as f64);
    eprintln!(
        "{done} in {pairs} pairs: {after_another:.2} after another node's work, {after_itself:.2} after its own, \
         {without:.2} without"
    );
    // Chance has a part in what a folder teaches, and the less of one the more pairs there are.
    let by_chance = 0.4 / (pairs as f64).sqrt();
    assert!(
        after_itself - after_another < by_chance,
        "{after_itself} {after_another}"
    );
    after_another - without
}

#[test]
fn shared_knowledge_improves_reading() {
    let read = |place: &Workplace, folder: &str, more: &str| invoices::share(place, folder, folder, more);
    let gain = gain_by_another_node("read", invoices::generate, read);
    assert!(gain > 0.25, "{gain}");
}

/// What counts is the share of functions whose first mend passes.
#[test]
#[ignore = "run by .ci/long; the test with invoices is its short form"]
fn shared_knowledge_improves_code_repair() {
    let mend = |place: &Workplace, folder: &str, more: &str| {
        let example = repair::example();
        repair::mend(place, &example, folder, more).1
    };
    let gain = gain_by_another_node("mended at once", repair::generate, mend);
    assert!(gain > 0.15, "{gain}");
}

/// Has a program call a tool this often that reads a page of this server. Answers what has come of the calls.
fn ask(place: &Workplace, server: &FaultProxy, times: usize) -> String {
    let host = server.address();
    let tool = format!(
        "description = \"Says what a euro is worth.\"\neffect = \"read\"\narguments = \"day\"\n\
         url = \"http://{host}/rates/{{day}}\"\nhosts = [\"{host}\"]\n"
    );
    let day = r#"{"type": "object", "properties": {"day": {"type": "string"}}, "required": ["day"]}"#;
    let role = "---\ntools: [rates]\nanthill:\n  run: {program: [sh, programs/ask]}\n  output: text\n---\n";
    let job = format!(
        "name = \"ask-{times}\"\ngoal = \"What is a euro worth?\"\nbundle = \"rates\"\n[params]\ntimes = {times}\n\
         [work]\nsteps_per_task_max = 1000\n"
    );
    for (path, text) in [
        ("rates/bundle.toml", "name = \"rates\"\n"),
        ("rates/contracts/day.json", day),
        ("rates/tools/rates.toml", &tool),
        ("rates/roles/asker.md", role),
        ("rates/programs/ask", ASK),
        (
            "rates/plans/default.toml",
            "[[nodes]]\nid = \"ask\"\nkind = \"agent\"\nrole = \"asker\"\n",
        ),
        ("ask.toml", &job),
    ] {
        place.write(path, text);
    }
    place.run(["run", "ask.toml", "--quiet"]).ok();
    // Another number is another question, whose result gets a folder of its own.
    place.read(format!("anthill-out/ask-{times}/ask-{times}.md"))
}

#[test]
fn tool_outage_blocks_calls_on_peers_until_recovery() {
    // Nothing listens behind it, so every connection breaks that has no answer planned.
    let server = FaultProxy::start(([127, 0, 0, 1], 9).into()).expect("a free port");
    let config = format!("{FLEET}[knowledge]\nguards = \"block\"\n");
    let one = Served::start(&config);
    let two = Served::start(&config);
    join(&one, &two);
    let clock = SystemClock::new();
    assert_eq!(ask(&one.place, &server, 3), "0 answered, 0 stopped\n");
    wait_for("the outage", || signal(&two, "\"outage\""));

    let calls = extent(CALLS.0, CALLS.1);
    let before = server.seen().len();
    let told = ask(&two.place, &server, calls);
    // After 5, 15 and 35 seconds, and so on, one is let through to see whether the tool answers again.
    let let_through = server.seen().len() - before;
    eprintln!("{let_through} of {calls} calls were let through on the other node");
    let later_probes = [75, 155, 315]
        .into_iter()
        .filter(|due| clock.mono().as_secs() >= *due);
    assert!(let_through <= 3 + later_probes.count(), "{let_through}");
    assert_eq!(told, format!("0 answered, {} stopped\n", calls - let_through));

    let answer = NetFault::Answer {
        status: 200,
        headers: Vec::new(),
        body: "1.08".to_owned(),
    };
    server.plan(vec![answer; 100]);
    wait_for("the end of the outage", || {
        (ask(&two.place, &server, 3) == "3 answered, 0 stopped\n").then_some(())
    });
}

/// Both ask the same provider with the same key.
#[test]
fn provider_outage_is_reported_to_peers() {
    let server = ModelServer::start(|_| Response::status(503, "text/plain", ""));
    let provider = server.config(Protocol::Openai, "key_env = \"KEY\"\n");
    let config = format!("{FLEET}{provider}[telemetry]\nlog = \"info\"\n[serve.bundles]\nword = \"word\"\n");
    let [one, two] = [(); 2].map(|()| daemon_in(workplace().with_variable("KEY", "sk-0123456789"), &config));
    join(&one, &two);
    let ask = |served: &Served| {
        assert_eq!(submit(served, &served.admin_key, "new", "fake/m").status, 200);
        wait_for("the outage", || {
            let why = served.place.run(["job", "why", "word"]).stdout();
            why.contains("has been unavailable since").then_some(())
        });
    };
    ask(&one);
    // By then, seconds later, it has told the other one.
    let tries = server.calls().len();
    wait_for("its next two tries", || {
        (server.calls().len() > tries + 1).then_some(())
    });
    ask(&two);
    let log = two.stop().1.stderr();
    assert!(log.contains("other nodes get no response"), "{log}");
}

/// Four words. Another number has at most one of them.
fn text(number: usize) -> String {
    let word = |factor: usize| -> String {
        let drawn = number * factor;
        let syllables = [drawn, drawn / 16, drawn / 256].map(|part| SYLLABLES[part % 16]);
        syllables.concat()
    };
    [7919, 104_729, 1_299_709, 15_485_863].map(word).join(" ")
}

/// Has a daemon learn this many signals of the source `planted`.
pub(crate) fn plant(served: &Served, signals: usize) {
    for number in 0..signals {
        let body = json!({ "text": { "text": text(number) } });
        let proposal = json!({ "polarity": "do", "body": body, "source": "planted" });
        let said = json!({ "scope": "read", "proposal": proposal, "share": "tenant" });
        let reply = served.call(
            ("POST", "/v1/knowledge/signals"),
            Some(&served.admin_key),
            Some(&said),
        );
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
}

/// Signals of the source `planted` that are in use on a node.
fn planted(served: &Served) -> usize {
    let path = "/v1/knowledge/signals?limit=100000";
    let reply = served.call(("GET", path), Some(&served.admin_key), None).json();
    let rows = reply["rows"].as_array().expect("a list").iter();
    let planted = rows.filter(|row| row["source"] == "planted" && row["state"] != "quarantined");
    planted.count()
}

#[test]
fn revoking_a_source_applies_on_every_node() {
    let (signals, nodes) = extent(REVOKED[0], REVOKED[1]);
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    let [address, _] = join(&one, &two);
    let mut fleet = vec![one, two];
    for number in fleet.len()..nodes {
        let served = Served::start(FLEET);
        let name = format!("node-{number}");
        enter(&fleet[0], &address, &served.place, &name, &[]);
        wait_for_state(&served, "one", "up");
        fleet.push(served);
    }
    let one = &fleet[0];
    plant(one, signals);
    let wait_for_all = |count: usize| {
        wait_for("the same on every node", || {
            let is_there = fleet.iter().all(|served| planted(served) == count);
            is_there.then_some(())
        });
    };
    wait_for_all(signals);
    let clock = SystemClock::new();
    let revoke = ["knowledge", "revoke", "--source", "planted"];
    one.place.run(revoke).ok();
    wait_for_all(0);
    let took = clock.mono();
    eprintln!("{signals} signals were revoked on {nodes} nodes within {took:.2?}");
    assert!(took <= endurance(REVOKED_WITHIN), "{took:?}");
}

#[test]
fn revoked_node_is_disconnected_and_tokens_are_single_use() {
    let one = Served::start(FLEET);
    let two = Served::start(FLEET);
    let [address, token] = join(&one, &two);
    let again = ["node", "join", &address, &token];
    workplace()
        .run(again.iter().chain(&ANY_PORT))
        .refused(7, "AH0802");

    // A node is listed before it has come, and another name counts at once.
    enter(&one, &address, &workplace(), "three", &[]);
    wait_for_state(&one, "three", "down");
    enter(&one, &address, &two.place, "second", &[]);
    wait_for_state(&one, "second", "up");

    let second = node(&one, "second").expect("it is up");
    let number = second["node"].as_str().expect("a number");
    one.place.run(["node", "revoke", number]).ok();
    wait_for_state(&one, "second", "revoked");
    wait_for_state(&two, "second", "revoked");
    let told = two.place.run(["doctor", "--server"]).stdout();
    assert!(told.contains("this node was revoked"), "{told}");

    // It leaves the fleet, and alerts are not to go on about that.
    fs::rename(two.place.path(".anthill/fleet"), two.place.path("left")).expect("it is there");
    wait_for("the end of its links", || {
        let metrics = two.ask_after_health("/metrics").text();
        let is_over = metrics.contains("\nanthill_cluster_certificate_end_seconds 0\n");
        is_over.then_some(())
    });

    // Its name is free again, and stands for the node that has it now.
    enter(&one, &address, &workplace(), "second", &[]);
    let revoked = one.place.run(["node", "revoke", "second", "--json"]).json();
    assert_ne!(revoked["node"], second["node"]);
}

/// The commands as they are typed, but for the ports of the links, which another process may have.
#[test]
fn documented_commands_create_a_fleet() {
    let place = workplace();
    let script = commands("docs/operations/fleet.md")
        .replace("--name one", "--name one --listen 127.0.0.1:0")
        .replace("127.0.0.1:7703", "127.0.0.1:0")
        .replace("anthill serve", "exec anthill serve");
    let (of_one, of_two) = script.split_once("TOKEN=").expect("the manual makes a token");
    let told = |folder: &str, what: &str| -> Vec<Value> {
        let listed = place.run(["node", "list", "--json", "--data-dir", folder]).json();
        let nodes = listed["nodes"].as_array().expect("a list").iter();
        nodes.map(|node| node[what].clone()).collect()
    };

    let one = shell(&place, of_one);
    one.wait_for_output("ready");
    let address = wait_for("the links of the first node", || {
        let address = told("one", "address")[0].as_str()?.to_owned();
        (!address.is_empty()).then_some(address)
    });
    let two = shell(
        &place,
        &format!("TOKEN={}", of_two.replace("127.0.0.1:7702", &address)),
    );
    two.wait_for_output("ready");
    wait_for("the links between them", || {
        (told("one", "state") == ["here", "up"] && told("two", "state") == ["up", "here"]).then_some(())
    });
    for serving in [one, two] {
        serving.interrupt();
        serving.end().ok();
    }
}
