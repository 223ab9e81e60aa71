//! Tests of MCP servers that are slow, violate the protocol, redirect or are on a private network.

use anthill_kit::model_server::{Call, ModelServer, Response};

use super::*;

/// Returns a locked bundle whose server has these changes to its source.
fn altered(changes: &[(&str, &str)]) -> Option<Workplace> {
    let place = with_caller("mcp__s")?;
    place.write("bundle/.mcp.json", json!({ "s": moody(&place) }).to_string());
    let source = changes
        .iter()
        .fold(include_str!("server.py").to_owned(), |source, (old, new)| {
            source.replace(old, new)
        });
    place.write("bundle/programs/server.py", source);
    place.run(["bundle", "lock", "bundle"]).ok();
    Some(place)
}

#[test]
fn lock_handles_a_slow_server_with_queued_handshakes() {
    let Some(place) = altered(&[
        (
            "for line in",
            "time.sleep(0 if (FOLDER / 'warm').exists() else 11)\n(FOLDER / 'warm').write_text('')\nfor line in",
        ),
        (
            "    if result is",
            "    if method == 'initialize':\n        send(id=request['id'], error={'code': -32022, 'message': 'no'})\n    if result is",
        ),
    ]) else {
        return;
    };
    assert_has(&place.read("bundle/mcp.lock.json"), &["sendMail"]);
}

#[test]
fn minor_protocol_errors_pass_but_invalid_json_fails() {
    let Some(place) = altered(&[
        (r#""jsonrpc": "2.0","#, r#""jsonrpc": 2, "error": None,"#),
        (r#"{"pid":"#, r#"{"nan": float("nan"), "pid":"#),
    ]) else {
        return;
    };
    let results = call(&place, &doing("look", &["nan", "fine"]));
    assert_has(&results[0], &["invalid response"]);
    assert_eq!(results[1], "fine");
}

#[test]
fn shortened_tool_name_still_matches_full_name_rules() {
    let long = "look_".repeat(12) + "secret";
    let Some(place) = altered(&[("look", &long)]) else {
        return;
    };
    let calls = json!([[anthill_contracts::job::tool_names::mcp_tool_name("s", &long), { "do": "ran" }]]);
    assert_eq!(call(&place, &calls), ["ran"]);
    place.write(
        "bundle/policy.toml",
        format!("[[rules]]\nname = 'never'\ntools = ['mcp__s__{long}']\ndecision = 'deny'"),
    );
    assert_has(&call(&place, &calls)[0], &["failed: ", "never"]);
    place.write(
        "bundle/roles/caller.md",
        "---\ndescription: Works.\ntools: mcp__s\ndisallowedTools: mcp__*secret\n---\nWork.",
    );
    assert_eq!(
        place.run(["bundle", "show", "bundle", "--json"]).json()["roles"]["caller"]["tools"],
        json!(["mcp__s__sendMail"])
    );
}

/// An older HTTP server at `/mcp/`, which answers an unknown method with an empty result.
fn old_server(call: &Call) -> Response {
    let moved = |to| Response::json(307, &json!({})).header("location", to);
    let result = match (call.target(), call.body()["method"].as_str()) {
        ("/mcp", _) => return moved("/mcp/"),
        ("/away", _) => return moved("http://127.0.0.1:9/mcp"),
        (_, Some("initialize")) => {
            json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "serverInfo": { "name": "s", "version": "1" } })
        }
        (_, Some("tools/list")) => json!({ "tools": [{ "name": "stock", "inputSchema": {} }] }),
        _ if call.body()["id"].is_null() => return Response::json(202, &json!({})),
        _ => json!({}),
    };
    Response::json(
        200,
        &json!({ "jsonrpc": "2.0", "id": call.body()["id"], "result": result }),
    )
}

#[test]
fn unknown_keys_are_kept_and_a_missing_response_fails_at_once() {
    let Some(place) = with_caller("mcp__s") else {
        return;
    };
    let server = ModelServer::start(|call| {
        if call.bytes().is_empty() {
            return Response::status(405, "text/plain", "");
        }
        let result = match (
            call.body()["method"].as_str(),
            call.body()["params"]["arguments"]["do"].as_str(),
        ) {
            (Some("tools/list"), _) => {
                json!({ "tools": [{ "name": "look", "inputSchema": {}, "annotations": { "readOnlyHint": true } }] })
            }
            (_, Some("later")) => return Response::json(202, &json!({})),
            (_, Some("nothing")) => json!({ "isError": false, "content": [] }),
            (_, Some(_)) => json!({ "isError": false, "stock": 17 }),
            _ => return old_server(call).header("mcp-session-id", "1"),
        };
        Response::json(
            200,
            &json!({ "jsonrpc": "2.0", "id": call.body()["id"], "result": result }),
        )
    });
    declare(&place, &json!({ "s": { "url": server.url() } }));
    place.run(["bundle", "lock", "bundle"]).ok();
    let results = call(&place, &doing("look", &["count", "nothing", "later"]));
    assert_has(&results[0], &[r#""stock":17"#]);
    assert_eq!(results[1], "");
    assert_has(&results[2], &["it has no body"]);
}

#[test]
fn a_response_needs_no_final_line_break() {
    let Some(place) = altered(&[("flush=True", "end='', flush=True")]) else {
        return;
    };
    assert_has(&place.read("bundle/programs/server.py"), &["end=''"]);
    assert_eq!(call(&place, &doing("look", &["fine"])), ["fine"]);
}

#[test]
fn same_server_redirects_are_followed_and_others_reported() {
    let Some(place) = with_caller("mcp__s") else {
        return;
    };
    let server = ModelServer::start(old_server);
    let lock = |path: &str| {
        declare(&place, &json!({ "s": { "url": server.url() + path } }));
        place.run(["bundle", "lock", "bundle"])
    };
    assert_has(&lock("/mcp").ok(), &["mcp__s__stock"]);
    assert_has(
        &lock("/away").stderr(),
        &["redirects to `http://127.0.0.1:9/mcp`"],
    );
}

#[test]
fn private_hosts_need_operator_permission_even_via_proxy() {
    let Some(place) = with_caller("page") else { return };
    let server = ModelServer::start(|call| {
        Response::status(
            if call.target() == "/" { 200 } else { 403 },
            "text/plain",
            "reached",
        )
    });
    let host = server.url().replace("http://127.0.0.1", "localhost");
    let read = |scheme: &str, network: &str| {
        place.write(
            "bundle/tools/page.toml",
            format!(
                "description = 'Reads.'\neffect = 'read'\nurl = '{scheme}://{host}/'\nhosts = ['{host}']"
            ),
        );
        place.write("anthill.toml", format!("[network]\n{network}"));
        place
            .run([
                "run",
                "job.toml",
                "--goal",
                r#"[["page", {}]]"#,
                "--config",
                "anthill.toml",
            ])
            .ok();
        results(&place).remove(0)
    };
    let proxy = format!("proxy = 'http://me:word@{host}'\n");
    for (scheme, network) in [("http", ""), ("https", ""), ("https", &proxy)] {
        assert_has(&read(scheme, network), &["failed: ", "`network.private`"]);
    }
    assert!(server.calls().is_empty());
    assert_eq!(
        read("http", &format!("{proxy}private = ['localhost']")),
        "reached"
    );
    read("https", &format!("{proxy}private = ['127.0.0.0/8', '::1']"));
    let tunnel = &server.calls()[1];
    assert_eq!(
        (tunnel.target(), tunnel.header("proxy-authorization")),
        (&*host, Some("Basic bWU6d29yZA=="))
    );
}
