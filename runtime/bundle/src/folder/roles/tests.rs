//! Agent files load as people write them, alone and in folders.

use crate::folder::tests::known;
use crate::folder::{Files, ParsedBundle, bundle_name, read};

fn folder(files: &[(&str, &str)]) -> ParsedBundle {
    let files = files
        .iter()
        .map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec()));
    read(&files.collect::<Files>(), &known())
}

fn agent(head: &str) -> ParsedBundle {
    folder(&[("audit.md", &format!("---\n{head}\n---\nAudit {{{{ it }}}}.\n"))])
}

fn warnings(reading: &ParsedBundle) -> Vec<String> {
    let warnings = reading.warnings.iter();
    warnings
        .map(|flaw| format!("{}:{}: {}", flaw.file, flaw.line, flaw.message))
        .collect()
}

#[test]
fn descriptions_that_are_not_valid_yaml_load_whole() {
    for (written, expected) in [
        ("Use it for: audits, and more: reviews", None),
        ("[beta] Audits `code`", None),
        ("@team's auditor", None),
        ("2024", None),
        ("'It's an auditor'", Some("It's an auditor")),
        (
            "Audits. Examples:\n\n<example>\nContext: a release\nuser: \"Audit it\"\nNote: slow\n</example>",
            None,
        ),
        (
            "Audits code.\n  Use it when: asked",
            Some("Audits code.\nUse it when: asked"),
        ),
    ] {
        let reading = agent(&format!("description: {written}\ntools: [LS]\ncolor: #f00"));
        assert_eq!(reading.flaws, [], "{written}");
        let role = &reading.bundle.roles["audit"];
        assert_eq!(role.description, expected.unwrap_or(written));
        assert_eq!(role.tools, ["list_files"]);
        assert!(role.verbatim && role.system == "Audit {{ it }}.\n");
        assert!(warnings(&reading)[0].contains("read as plain text"));
    }
}

#[test]
fn a_mistake_that_could_widen_access_is_an_error() {
    for (head, line) in [
        ("description: Use for: audits\ntools: [Read, Grep", 3),
        ("description: Use for: audits\n  disallowedTools: Read", 2),
        ("description: Audits.\nTools: []", 3),
        ("name: audit\ntools []", 2),
        ("description: Use for: audits\n\u{200b}tools: []", 2),
        ("description: Use for: audits\ndisalowedTools: Read", 3),
        ("description: Audits.\ndisallowedTools: {Read: true}", 3),
        ("description: Audits.\nuser: Go.\nanthill: {}", 3),
    ] {
        let flaws = agent(head).flaws;
        assert!(flaws.len() == 1 && flaws[0].line >= line, "{head}: {flaws:?}");
    }
}

#[test]
fn a_repeated_key_is_an_error() {
    assert_eq!(
        agent("tools: []\ntools: Read").flaws[0].message,
        "duplicate mapping key: tools"
    );
}

#[test]
fn line_endings_and_byte_order_marks_do_not_change_a_role() {
    let text = "---\ndescription: Use for: audits\ntools:\n  - Read\n---\nAudit.\n\nBe brief.\n";
    let expected = folder(&[("a.md", text)]).bundle;
    assert_eq!(expected.roles["a"].tools, ["read_file"]);
    for variant in [
        text.replace('\n', "\r\n"),
        text.replace('\n', "\r"),
        format!("\u{feff}{text}"),
    ] {
        assert_eq!(folder(&[("a.md", &variant)]).bundle, expected);
    }
}

#[test]
fn keys_of_other_assistants_give_a_warning() {
    let reading = agent(
        "name: audit\ncolor: red\nargument-hint: a path\ntags: [a]\ndate: 2025-01-02\nmodel: opus\nhooks: {Stop: []}\n\
         mode: subagent\npermissionMode: plan\nmaxTurns: 3\ntemperature: 0.1\nmcp-servers: {a: {}}\noutput: json",
    );
    assert_eq!(reading.flaws, []);
    let keys = "model hooks mode permissionMode maxTurns temperature mcp-servers output".split(' ');
    let expected = keys
        .zip(7..)
        .map(|(key, line)| format!("audit.md:{line}: `{key}` is ignored"));
    assert_eq!(warnings(&reading), expected.collect::<Vec<_>>());
}

#[test]
fn each_agent_of_a_folder_gets_a_name_and_a_plan() {
    let reading = folder(&[
        (".claude/agents/lint.md", "--- \r\nname: linter\r\n---\t\r\nLint."),
        (".claude/agents/web/linter.md", "---\nname: linter\n---\n"),
        (".claude/agents/NOTES.md", "# Notes\n"),
        (".claude/agents/draft.md", "Some thoughts.\n"),
        (
            ".github/agents/SQL Expert.agent.md",
            "---\nname: 'Ms. Query'\n---\n",
        ),
        (".github/agents/plan.agent.md", "Plan.\n"),
        (".opencode/agent/linter.md", "---\nmode: all\n---\n"),
        (".opencode/agent/审查.md", "---\ndescription: 审查\n---\n"),
    ]);
    assert_eq!(reading.flaws, []);
    let plans: Vec<&str> = reading.bundle.plans.keys().map(String::as_str).collect();
    assert_eq!(
        plans,
        [
            "agent",
            "linter",
            "opencode-linter",
            "plan-agent",
            "sql-expert",
            "web-linter"
        ]
    );
    assert_eq!(
        reading.bundle.plans["plan-agent"].nodes[0].role.as_deref(),
        Some("plan")
    );
    assert_eq!(reading.role_files["linter"], ".claude/agents/lint.md");
    let warnings = warnings(&reading).join("\n");
    assert!(warnings.contains("draft.md:0: this file is ignored") && !warnings.contains("NOTES"));
    assert!(
        warnings.contains("so this one is named `web-linter`"),
        "{warnings}"
    );
}

#[test]
fn a_manifest_is_optional_if_a_role_exists() {
    assert_eq!(agent("name: audit").bundle.default_plan(0), "audit");
    let one = ("roles/a.md", "---\nmodel: x\n---\n");
    let two = ("roles/b.md", "Do it.");
    let readme = ("roles/README.md", "# Roles\n");
    for files in [
        &[one, two, readme][..],
        &[one, two, ("bundle.toml", "name = 'x'")],
    ] {
        let reading = folder(files);
        assert_eq!((reading.flaws, reading.bundle.plans.len()), (Vec::new(), 2));
    }
    assert_eq!(folder(&[("roles/a.md", "---\nanthill: {}\n---\n")]).flaws, []);
    let flaws = folder(&[("README.md", "# Agents\n")]).flaws;
    assert!(
        flaws[0].to_string().starts_with("bundle.toml: file not found"),
        "{flaws:?}"
    );
}

#[test]
fn a_bundle_without_a_manifest_is_named_after_its_project() {
    for (path, name) in [
        ("/work/My Shop", "my-shop"),
        ("/work/My Shop/.claude/agents", "my-shop"),
        ("/work/My Shop/.opencode", "my-shop"),
        ("/work/shop/agents", "agents"),
        ("/work/shop/Audit.agent.md", "audit"),
        ("/", "agents"),
    ] {
        assert_eq!(bundle_name(path), name);
    }
}
