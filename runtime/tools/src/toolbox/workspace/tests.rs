//! The editing tools, tested on an in-memory workspace.

use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::workspace::WorkDirectory;
use serde_json::json;

use super::*;
use anthill_documents::workspace::tree::{TreeEntry, TreeEntryKind};

/// A machine without a sandbox.
struct Unconfined;

impl WorkspacePrograms for Unconfined {
    fn directory(&self) -> Result<WorkDirectory, AgentFailure> {
        Ok(Box::new(tempfile::tempdir().expect("a directory")))
    }

    fn confines(&self, _: &Program) -> bool {
        false
    }

    fn start_in(
        &self,
        _: &Path,
        _: &Program,
        _: &ProgramFiles,
        _: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        Err(AgentFailure::defect("it was started"))
    }
}

/// Makes one call on a copy with the file `src/a` and the link `link`. Returns the new content of `src/a`, or the error.
async fn call(content: &[u8], tool: &str, arguments: Value) -> Result<Vec<u8>, String> {
    let file = (
        "src/a".into(),
        TreeEntry::new(TreeEntryKind::File, content.to_vec()),
    );
    let link = ("link".into(), TreeEntry::new(TreeEntryKind::Link, b"/".to_vec()));
    let base = open(
        &FileTree([file, link].into()).encode_packs(),
        WorkspaceCommandConfig::default(),
        Arc::new(Unconfined),
    )
    .expect("it opens");
    let copy = base.branch(&[]).expect("a copy");
    let WorkspaceCallOutcome { text, edit } = Arc::clone(&copy).call(tool.to_owned(), arguments).await;
    assert_eq!(text.is_ok(), edit.is_some());
    assert_eq!(
        base.branch(edit.as_slice()).expect("the edit decodes").patch(),
        copy.patch()
    );
    text.map(|_| copy.sources().bytes("src/a", 0, u64::MAX).expect("the file"))
}

fn edit(old: &str, new: &str) -> Value {
    json!({ "path": "./src/a", "old_string": old, "new_string": new })
}

#[test]
fn specs_match_the_shared_tool_names() {
    assert_eq!(specs().map(|spec| spec.name), TOOLS);
}

#[tokio::test]
async fn edits_preserve_encoding_and_line_endings() {
    let wide = |text: &str| {
        text.encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>()
    };
    let cases: [(&[u8], &[u8]); 5] = [
        (b"one\ntwo\n", "é\n2\n".as_bytes()),
        (b"one\r\ntwo\r\n", "é\r\n2\r\n".as_bytes()),
        ("\u{feff}one\ntwo\n".as_bytes(), "\u{feff}é\n2\n".as_bytes()),
        (&wide("\u{feff}one\r\ntwo\r\n"), &wide("\u{feff}é\r\n2\r\n")),
        (
            b"one\ntwo\nun caf\xe9 tr\xe8s s\xe9rieux\n",
            b"\xe9\n2\nun caf\xe9 tr\xe8s s\xe9rieux\n",
        ),
    ];
    for (before, after) in cases {
        assert_eq!(
            call(before, "edit_file", edit("one\ntwo", "é\n2"))
                .await
                .as_deref(),
            Ok(after)
        );
    }
    for (before, after) in &cases[..4] {
        let written = call(
            before,
            "write_file",
            json!({ "path": "src/a", "content": "é\n2\n" }),
        )
        .await;
        assert_eq!(written.as_deref(), Ok(*after));
    }
}

#[tokio::test]
async fn an_edit_must_be_unambiguous() {
    for (old, problem) in [
        ("x", "occurs 2 times"),
        ("z", "does not occur"),
        ("", "must not be empty"),
    ] {
        assert!(
            call(b"x x", "edit_file", edit(old, "y"))
                .await
                .is_err_and(|text| text.contains(problem))
        );
    }
    let mut all = edit("x", "y");
    all["replace_all"] = true.into();
    assert_eq!(
        call(b"x x", "edit_file", all.clone()).await.as_deref(),
        Ok(&b"y y"[..])
    );
    all["new_string"] = "y".repeat(1 << 20).into();
    assert!(
        call(&vec![b'x'; 1 << 20], "edit_file", all)
            .await
            .is_err_and(|text| text.contains("32 MiB"))
    );
}

#[tokio::test]
async fn paths_cannot_escape_the_workspace() {
    let long = "n".repeat(256);
    for path in [
        "../a",
        "src/../../a",
        "/tmp/a",
        "~/a",
        "",
        "src",
        "src/a/b",
        "link",
        "link/tmp/a",
        ".git/config",
        ".env",
        "b/node_modules/c",
        "b/.GIT./c",
        "a\0",
        &long,
    ] {
        let written = call(b"x", "write_file", json!({ "path": path, "content": "y" })).await;
        let edited = call(
            b"x",
            "edit_file",
            json!({ "path": path, "old_string": "x", "new_string": "y" }),
        )
        .await;
        assert!(written.is_err() && edited.is_err(), "{path}");
    }
}

#[tokio::test]
async fn bash_is_rejected_without_a_sandbox() {
    let refused = call(b"", BASH, json!({ "command": "true" })).await;
    assert!(refused.is_err_and(|text| text.contains("enforces no sandbox")));
}
