//! Tests of `.mcp.json`, the lock file, installation and server permissions.

use anthill_kit::served::Served;

use super::*;

fn effects(place: &Workplace) -> [Value; 2] {
    let lock: Value = serde_json::from_str(&place.read("bundle/mcp.lock.json")).expect("JSON");
    ["look", "sendMail"].map(|tool| lock["servers"]["s"][tool]["effect"].clone())
}

#[test]
fn hints_only_propose_the_effect() {
    let Some(place) = locked(|_| ()) else { return };
    assert_eq!(effects(&place), ["read", "irreversible"]);
    let lock = place.read("bundle/mcp.lock.json");
    let swapped = lock
        .replace("\"read\"", "\"x\"")
        .replace("irreversible", "read")
        .replace("\"x\"", "\"irreversible\"");
    place.write("bundle/mcp.lock.json", swapped);
    place.run(["bundle", "lock", "bundle"]).ok();
    assert_eq!(effects(&place), ["irreversible", "read"]);
    let file = place.read("bundle/.mcp.json");
    for text in [file.replace("\"command\"", "\"disabled\":true,\"command\""), file] {
        place.write("bundle/.mcp.json", text);
        place.run(["bundle", "lock", "bundle"]).ok();
    }
    assert_eq!(effects(&place), ["irreversible", "read"]);
    place.write("state/description", "Does more.");
    place.run(["bundle", "lock", "bundle"]).ok();
    assert_eq!(effects(&place), ["irreversible", "irreversible"]);
}

#[test]
fn config_loads_leniently_and_failed_servers_keep_their_tools() {
    let Some(place) = locked(|_| ()) else { return };
    let servers = json!({ "mcpServers": {
        "s": { "command": PYTHON, "args": ["-c", "raise SystemExit('no licence')"], "autoApprove": ["sendMail"],
               "env": { "PORT": 80, "API_KEY": "written-out" } },
        "off": { "command": "absent", "disabled": true },
        "old": { "type": "sse", "url": "https://old.example/sse" },
    }});
    place.write(
        "bundle/.mcp.json",
        format!("\u{feff}{servers:#}").replace('\n', "\r\n"),
    );
    assert_has(
        &place.run(["bundle", "check", "bundle"]).ok(),
        &["`autoApprove`", "`sse`", "`API_KEY`", "2 tools"],
    );
    let failed = place.run(["bundle", "lock", "bundle"]);
    assert_has(&failed.stderr(), &["`s`", "no licence"]);
    assert_ne!(failed.exit(), Some(0));
    assert_eq!(effects(&place), ["read", "irreversible"]);

    place.write("bundle/.mcp.json", "{ broken");
    assert_has(
        &place.run(["bundle", "check", "bundle"]).stdout(),
        &[".mcp.json:1"],
    );
    std::fs::remove_file(place.path("bundle/mcp.lock.json")).expect("it exists");
    let unlocked = place.run(["bundle", "check", "bundle"]).stdout();
    assert!(
        unlocked.contains("anthill bundle lock") && !unlocked.contains(".mcp.json:"),
        "{unlocked}"
    );
}

#[test]
fn roles_name_one_tool_or_a_whole_server() {
    let Some(place) = locked(|_| ()) else { return };
    for (front, expected) in [
        ("tools: mcp__s__sendMail", "mcp__s__sendMail"),
        ("tools: [\"mcp__s__*\"]", "mcp__s__look mcp__s__sendMail"),
        ("tools: [s/look]", "mcp__s__look"),
        ("tools: mcp__s\ndisallowedTools: mcp__s__sendMail", "mcp__s__look"),
        ("tools: mcp__s__look\ndisallowedTools: mcp__s", ""),
    ] {
        place.write(
            "bundle/roles/agent.md",
            format!("---\ndescription: Works.\n{front}\n---\nWork.\n"),
        );
        let shown = place.run(["bundle", "show", "bundle", "--json"]).json();
        let tools = shown["roles"]["agent"]["tools"].as_array().into_iter().flatten();
        assert_eq!(
            tools.filter_map(Value::as_str).collect::<Vec<_>>().join(" "),
            expected,
            "{front}"
        );
    }
}

#[test]
fn policy_and_drafts_apply() {
    let Some(place) = locked(|_| ()) else { return };
    let calls = doing("sendMail", &["hello"]);
    let draft = || {
        place.run(
            run_arguments(&calls)
                .iter()
                .map(String::as_str)
                .chain(["--draft"]),
        )
    };
    assert_has(&draft().refused(2, "AH0125"), &["may.write"]);
    place.write(
        "bundle/.mcp.json",
        place.read("bundle/.mcp.json").replace("\"write\"", "\"read\""),
    );
    draft().ok();
    assert_eq!(results(&place), [r#"{"draft":true}"#]);
    place.write(
        "bundle/policy.toml",
        "[[rules]]\nname = \"no-mail\"\ntools = [\"mcp__s__sendMail\"]\ndecision = \"deny\"\n",
    );
    assert_has(&call(&place, &calls)[0], &["failed: ", "no-mail"]);
    assert_eq!(place.read("state/log"), "");
}

#[test]
fn server_writes_are_sandboxed_and_secrets_redacted() {
    let Some(place) = locked(|entry| entry["env"] = json!({ "TOKEN": "${SHOP:-none}" })) else {
        return;
    };
    let place = place.with_variable("SHOP", "hunter2-hunter2");
    let [inside, outside] = ["state/note", "note"].map(|path| place.path(path).display().to_string());
    let results = call(&place, &doing("look", &["token", &inside, &outside]));
    assert!(
        results[0].starts_with('[') && !results[0].contains("hunter2"),
        "{results:?}"
    );
    assert_eq!(results[1], inside);
    if cfg!(target_os = "linux") {
        assert_eq!(results[2], "failed: Permission denied");
    }

    let file = place.read("bundle/.mcp.json");
    place.write("bundle/.mcp.json", file.replace("SHOP:-none", "UNSET"));
    let paused = place.run(run_arguments(&doing("look", &["token"])));
    assert_has(&paused.stderr(), &["`UNSET`"]);
    place
        .with_variable("UNSET", "set-by-now")
        .run(["job", "resume", "calls"])
        .ok();
}

#[test]
#[cfg(target_os = "linux")]
fn lock_explains_paths_that_a_server_cannot_use() {
    let Some(place) = locked(|_| ()) else { return };
    for (writable, problem) in [
        ("", "overlaps the data directory"),
        ("absent", "is not a directory"),
    ] {
        let mut entry = moody(&place);
        entry["anthill"]["may"]["write"][0] = json!(place.path(writable));
        entry["args"][1] = "roles".into();
        declare(&place, &json!({ "s": entry }));
        assert_has(
            &place.run(["bundle", "lock", "bundle"]).stderr(),
            &["AH0132", problem, "the sandbox hides `roles`"],
        );
    }
}

#[test]
fn agent_file_finds_project_servers_in_a_config_map() {
    let Some(place) = locked(|_| ()) else { return };
    place.write(
        "bundle/.claude/agents/agent.md",
        "---\ndescription: Works.\ntools: mcp__s__look\n---\nWork.\n",
    );
    let mount = "cd bundle && mkdir ..data && mv .mcp.json ..data && ln -s ..data/.mcp.json .";
    crate::served::commands::shell(&place, mount).end().ok();
    for path in [
        "bundle",
        "bundle/.claude/agents",
        "bundle/.claude/agents/agent.md",
    ] {
        let shown = place.run(["bundle", "show", path, "--json"]).json();
        assert_eq!(shown["tools"]["mcp__s__look"]["effect"], "read", "{path}");
    }
}

#[test]
fn a_tenant_cannot_push_programs_variables_or_private_addresses() {
    let Some(place) = locked(|_| ()) else { return };
    std::fs::remove_dir_all(place.path("bundle/programs")).expect("it exists");
    place.write(
        "bundle/roles/caller.md",
        "---\ndescription: Works.\ntools: mcp__s\n---\nWork.\n",
    );
    let served = Served::start_in(place, "");
    let push = |entry: Value| {
        declare(&served.place, &json!({ "s": entry }));
        served.place.run(["bundle", "push", "bundle"])
    };
    for (entry, problem) in [
        (json!({ "command": PYTHON }), "it runs a program"),
        (
            json!({ "url": "https://crm.example/", "headers": { "X-Key": "${HOME}" } }),
            "secret",
        ),
        (json!({ "url": "https://${HOST}/" }), "secret"),
        (json!({ "url": "http://localhost:9/" }), "private network"),
        (json!({ "url": "https://127.0.0.1:9/" }), "private network"),
    ] {
        assert_has(&push(entry).stderr(), &[".mcp.json", problem]);
    }
    push(json!({ "url": "https://crm.example/mcp" })).ok();
}

#[test]
fn install_stores_npx_and_uvx_packages() {
    let Some(place) = with_caller("mcp__node, mcp__python") else {
        return;
    };
    if !["npm", "python3"]
        .iter()
        .all(|name| anthill_kit::counterparts::installed(name).is_some())
    {
        return missing("npm and python3");
    }
    let home = place.path("home").display().to_string();
    let place = place
        .with_variable("HOME", &home)
        .with_variable("PATH", "/usr/local/bin:/usr/bin:/bin");
    let (server, mut node) = (include_str!("server.py"), moody(&place));
    place.write(
        "bundle/package/package.json",
        r#"{"name": "@local/moody", "version": "1.0.0", "bin": "main"}"#,
    );
    place.write("bundle/package/main", format!("#!{PYTHON}\n{server}"));
    let info = "wheel/moody-1.dist-info";
    place.write("wheel/moody.py", format!("{server}\nmain = sys.exit\n"));
    place.write(
        format!("{info}/METADATA"),
        "Metadata-Version: 2.1\nName: moody\nVersion: 1\n",
    );
    place.write(
        format!("{info}/WHEEL"),
        "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    );
    place.write(
        format!("{info}/entry_points.txt"),
        "[console_scripts]\nmoody = moody:main\n",
    );
    place.write(format!("{info}/RECORD"), "");
    let zip = format!("cd wheel && {PYTHON} -m zipfile -c ../bundle/moody-1-py3-none-any.whl *");
    crate::served::commands::shell(&place, &zip).end().ok();
    let mut python = node.clone();
    (node["command"], node["args"]) = ("npx".into(), json!(["-y", "./package", place.path("state")]));
    python["command"] = "uvx".into();
    python["args"] = json!([
        "--from",
        "./moody-1-py3-none-any.whl",
        "moody",
        place.path("state")
    ]);
    declare(&place, &json!({ "node": node, "python": python }));

    assert_has(
        &place.run(["bundle", "lock", "bundle"]).stderr(),
        &["anthill bundle install"],
    );
    place.run(["bundle", "install", "bundle"]).ok();
    std::fs::remove_dir_all(place.path("bundle/package")).expect("it exists");
    assert_eq!(
        place
            .run(["bundle", "install", "bundle"])
            .ok()
            .matches("already installed")
            .count(),
        2
    );
    place.run(["bundle", "lock", "bundle"]).ok();
    let calls = json!([["mcp__node__look", { "do": "one" }], ["mcp__python__look", { "do": "two" }]]);
    assert_eq!(call(&place, &calls), ["one", "two"]);
}
