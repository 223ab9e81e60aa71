//! The paths that are replaced, and the text that is left alone.

use anthill_contracts::ports::sources::SourceError;
use serde_json::json;

use super::*;

fn private() -> Vec<PrivatePath> {
    let paths = [
        ("/srv/hill", "[data]", true),
        ("/srv/hill/uploads/*/*", "upload/b3:*", false),
        ("/srv/hill/programs/*", "[program]", false),
        ("/mnt/team wiki", "wiki", true),
    ];
    let entry = |(path, name, is_common): (&str, &str, bool)| PrivatePath {
        path: path.to_owned(),
        name: name.to_owned(),
        is_common,
    };
    paths.map(entry).into()
}

#[test]
fn whole_components_are_replaced_by_the_longest_match() {
    for (text, expected) in [
        ("`/mnt/team wiki/a.md`, /mnt/team wiki.", "`wiki/a.md`, wiki."),
        ("/srv/hill/uploads/web/0af3/x", "upload/b3:0af3/x"),
        (
            "at file:///srv/hill/programs/77/run.js:3",
            "at file://[program]/run.js:3",
        ),
        ("/srv/hill/uploads", "[data]/uploads"),
        (
            "/srv/hillside, /old/srv/hill, /claims/0",
            "/srv/hillside, /old/srv/hill, /claims/0",
        ),
    ] {
        assert_eq!(redact_paths(text, &private(), TextOrigin::Daemon), expected);
    }
}

#[test]
fn errors_name_an_unlisted_input_by_its_last_component() {
    let path = || "/home/ops/old notes".to_owned();
    for error in [
        SourceError::Missing { path: path() },
        SourceError::DescriptorsExhausted { path: path() },
        SourceError::Unreadable {
            path: path(),
            detail: String::new(),
        },
        SourceError::NoDocuments {
            inputs: format!("`wiki`, `{}`", path()),
            skipped: 1,
            own: 0,
            causes: String::new(),
        },
    ] {
        let text = error.to_string();
        assert_eq!(
            redact_paths(&text, &[], TextOrigin::Daemon),
            text.replace("/home/ops/", "")
        );
    }
}

#[test]
fn host_reports_redact_paths_but_not_urls() {
    let text = "/etc/hill/a.toml: cannot read `/opt/my rules/p.toml` for https://id.example/keys and/or more";
    let expected = "a.toml: cannot read `p.toml` for https://id.example/keys and/or more";
    assert_eq!(redact_paths(text, &[], TextOrigin::Machine), expected);
}

#[test]
fn user_written_fields_keep_user_visible_paths() {
    let document = |input: &str, detail: &str, program: &str| {
        json!({
            "spec": { "goal": "What is in /srv/hill?", "params": { "inputs": [{ "path": "/a/b" }] }, "inputs": [{ "path": input }] },
            "arguments": { "remove": "/mnt/team wiki/a.md", "from": program },
            "detail": format!("failed:\n{detail}"),
        })
    };
    let stored = document("/home/ops/notes", "/srv/hill/lock", "/srv/hill/programs/77");
    let sent = redact_json(&stored.to_string(), &private(), TextOrigin::Daemon).expect("it has paths");
    assert_eq!(sent, document("notes", "[data]/lock", "[program]").to_string());
    assert_eq!(redact_json(&sent, &private(), TextOrigin::Daemon), None);
    let only_after_a_line_break = json!({ "detail": "failed:\n/srv/hill" }).to_string();
    assert!(redact_json(&only_after_a_line_break, &private(), TextOrigin::Daemon).is_some());
}

#[test]
fn explanations_are_redacted_but_authored_content_is_not() {
    let said = "Read /srv/hill first";
    let written = json!({
        "signal": { "body": { "text": said }, "trigger": { "require": { "folder": said } } },
        "question": { "text": said, "choices": [said], "answer": said },
        "node": { "instructions": said, "items": [said], "at": "/srv/hill" },
        "inputs": [{ "path": "wiki", "exclude": ["/srv/hill"] }],
        "hold": { "because": said },
    });
    assert_eq!(
        redact_json(&written.to_string(), &private(), TextOrigin::Daemon),
        None
    );
    let explained = |text: &str| json!({ "reasons": [{ "text": text, "remedy": null }] }).to_string();
    assert_eq!(
        redact_json(&explained("`/srv/hill` is full"), &private(), TextOrigin::Daemon),
        Some(explained("`[data]` is full"))
    );
}
