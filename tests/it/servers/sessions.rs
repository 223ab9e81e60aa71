//! A server's session belongs to one job, and a call never runs in another state than the one in which it was asked for.

use std::sync::Mutex;

use anthill_kit::model_server::{ModelServer, Response};
use anthill_kit::served::Served;
use anthill_kit::wait::wait_for;

use super::*;

fn approve(place: &Workplace) -> Option<i32> {
    place.run(["approval", "approve", &approval(place).0]).exit()
}

#[test]
fn reads_are_repeated_in_a_new_session_and_after_a_write_the_agent_is_told() {
    for (is_stateless, expected) in [
        (false, "look select\nlook select\nsendMail one\n"),
        (true, "look select\nsendMail one\nsendMail two\n"),
    ] {
        let Some(place) = locked(|entry| entry["anthill"]["stateless"] = is_stateless.into()) else {
            return;
        };
        let mut calls = doing("sendMail", &["one", "two", "three"]);
        calls
            .as_array_mut()
            .expect("a list")
            .insert(0, doing("look", &["select"])[0].take());
        place.run(run_arguments(&calls));
        assert_eq!([approve(&place), approve(&place)], [Some(3); 2]);
        assert_eq!(place.read("state/log"), expected);
        assert_eq!(approve(&place), Some(0));
        assert!(place.read("state/log").ends_with("sendMail three\n"));
        assert_eq!(
            results(&place)[2].contains("has lost this job's session"),
            !is_stateless
        );
    }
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
fn the_statuses_of_an_http_server_are_no_doubt() {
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
