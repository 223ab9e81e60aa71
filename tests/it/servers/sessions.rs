//! Tests of MCP sessions: a session belongs to one job, and a call runs only in the session state in which it was
//! requested.

use std::sync::Mutex;

use anthill_kit::finished::Finished;
use anthill_kit::model_server::{ModelServer, Protocol, Response, ToolAsk};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;

use super::*;

fn approve(place: &Workplace) -> Option<i32> {
    place.run(["approval", "approve", &approval(place).0]).exit()
}

#[test]
fn new_session_replays_reads_but_needs_approval_after_writes() {
    for is_stateless in [false, true] {
        let Some(place) = locked(|entry| entry["anthill"]["stateless"] = is_stateless.into()) else {
            return;
        };
        let calls = json!([
            doing("look", &["select"])[0],
            doing("sendMail", &["one"])[0],
            doing("sendMail", &["two"])[0]
        ]);
        place.run(run_arguments(&calls));
        assert_eq!(approve(&place), Some(3));
        if is_stateless {
            assert_eq!(approve(&place), Some(0));
            assert_eq!(
                place.read("state/log"),
                "look select\nsendMail one\nsendMail two\n"
            );
            continue;
        }
        assert_eq!(approve(&place), Some(3));
        assert_eq!(
            place.read("state/log"),
            "look select\nlook select\nsendMail one\n"
        );
        let (id, question) = approval(&place);
        assert!(question.contains("session lost"), "{question}");
        place
            .run(["approval", "approve", &id, "--set", "_answer_session={}"])
            .ok();
        assert!(place.read("state/log").ends_with("sendMail one\nsendMail two\n"));
    }
}

/// Runs models that make these calls, each list in one response. A call with `purge` is approved by a second command.
fn run_models(place: &Workplace, scripts: Value) -> Finished {
    let names = scripts.as_object().into_iter().flat_map(|scripts| scripts.keys());
    let nodes = names.map(|name| json!({ "id": name, "kind": "agent", "role": "model", "instructions": format!("You are {name}.") }));
    let mut nodes: Vec<Value> = nodes.collect();
    let deps: Vec<Value> = nodes.iter().map(|node| node["id"].clone()).collect();
    nodes.push(json!({ "id": "end", "kind": "agent", "role": "model", "after": deps }));
    let job = json!({ "name": "job", "goal": "Go.", "bundle": "bundle", "model": "fake/m", "shape": "plan", "plan": { "nodes": nodes }, "work": { "workers_max": 1 } });
    let model = ModelServer::start(move |call| {
        let text = call.body().to_string();
        let mut own = scripts
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| text.contains(&format!("You are {name}.")));
        let turn = text.matches(r#""role":"assistant""#).count();
        let Some(calls) = own.next().and_then(|(_, turns)| turns[turn].as_array()) else {
            return call.says("Done.");
        };
        let calls: Vec<[String; 3]> = calls
            .iter()
            .map(|asked| {
                let (tool, deed) = asked
                    .as_str()
                    .and_then(|asked| asked.split_once(' '))
                    .expect("a tool and a deed");
                [
                    format!("c{}", fastrand::u32(..)),
                    format!("mcp__s__{tool}"),
                    json!({ "do": deed }).to_string(),
                ]
            })
            .collect();
        call.asks(
            &calls
                .iter()
                .map(|[id, name, args]| ToolAsk { id, name, args })
                .collect::<Vec<_>>(),
        )
    });
    model.configure(place, Protocol::Openai, "[policy]\nfile = \"policy.toml\"\n");
    place.write(
        "policy.toml",
        "default = \"allow\"\n[[rules]]\nname = \"r\"\nwhen = \"args.do == 'purge'\"\ndecision = \"ask\"\n",
    );
    place.write(
        "bundle/roles/model.md",
        "---\ntools: [mcp__s]\nanthill: {input: none, output: text}\n---\nAct.\n",
    );
    place.write("job.json", job.to_string());
    let run = place.run(["run", "job.json", "--config", "anthill.toml"]);
    if run.exit() != Some(3) {
        return run;
    }
    place.run([
        "approval",
        "approve",
        &approval(place).0,
        "--config",
        "anthill.toml",
    ])
}

#[test]
fn model_is_notified_of_a_lost_session_before_calls() {
    let Some(place) = locked(|_| ()) else { return };
    let turns = json!([
        ["sendMail select"],
        ["sendMail purge", "sendMail early"],
        ["sendMail select"],
        ["sendMail late"]
    ]);
    run_models(&place, json!({ "one": turns })).ok();
    assert_eq!(
        place.read("state/log"),
        "sendMail select\nsendMail select\nsendMail late\n"
    );
}

#[test]
fn write_replays_its_tasks_reads_after_interleaved_use() {
    let Some(place) = locked(|_| ()) else { return };
    let scripts = json!({ "one": [["look staging"], ["sendMail purge"]], "two": [["look production"]] });
    run_models(&place, scripts).ok();
    let log = place.read("state/log");
    assert!(
        log.contains("look production") && log.ends_with("look staging\nsendMail purge\n"),
        "{log}"
    );
}

#[test]
fn each_job_has_its_own_process_until_it_ends() {
    let Some(place) = locked(|_| ()) else { return };
    let served = Served::start_in(place, "[serve.bundles]\nbundle = \"bundle\"\n");
    let [first, second] = [(); 2].map(|()| call(&served.place, &doing("look", &["pid", "pid"])));
    assert!(
        first[0] == first[1] && first[0] != second[0],
        "{first:?} {second:?}"
    );
    let process = std::path::PathBuf::from(format!("/proc/{}", second[0]));
    wait_for("the server to end", || (!process.exists()).then_some(()));
}

#[test]
fn http_statuses_map_to_effect_states() {
    for (status, exit, state) in [
        (429, 0, "done"),
        (404, 0, "done"),
        (403, 0, "failed"),
        (401, 4, "allowed"),
        (500, 3, "in_doubt"),
    ] {
        let Some(place) = with_caller("mcp__s") else {
            return;
        };
        let first = Mutex::new(Some(status));
        let server = ModelServer::start(move |call| {
            let result = match call.body()["method"].as_str() {
                Some("initialize") => {
                    json!({ "protocolVersion": "2025-11-25", "capabilities": { "tools": {} }, "serverInfo": { "name": "s", "version": "1" } })
                }
                Some("tools/list") => {
                    json!({ "tools": [{ "name": "send", "inputSchema": { "type": "object" } }] })
                }
                Some("tools/call") => match first.lock().expect("a lock").take() {
                    Some(status) => return Response::status(status, "text/plain", "no"),
                    None => json!({ "content": [{ "type": "text", "text": "sent" }] }),
                },
                Some("notifications/initialized") => return Response::status(202, "text/plain", ""),
                _ => return Response::status(405, "text/plain", ""),
            };
            let response = json!({ "jsonrpc": "2.0", "id": call.body()["id"], "result": result });
            Response::json(200, &response).header("mcp-session-id", "1")
        });
        declare(&place, &json!({ "s": { "type": "http", "url": server.url() } }));
        place.run(["bundle", "lock", "bundle"]).ok();
        place.run(run_arguments(&doing("send", &["mail"])));
        assert_eq!(approve(&place), Some(exit), "{status}");
        let listed = place.run(["effect", "list", "--json"]).json();
        assert_eq!(listed["effects"][0]["state"], state, "{status}");
    }
}
