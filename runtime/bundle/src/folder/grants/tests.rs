//! The tools that a role is offered, for each way of granting and denying them.

use std::sync::Arc;

use anthill_contracts::ports::tool::{EffectClass, ToolSpec};

use crate::folder::tests::{known, reading};
use crate::roles::Roles;

const ALL_READING: &str = "glob grep list_files read_file search";

const LOOKUP: &str = "description = \"Looks up.\"\neffect = \"read\"\nprogram = [\"sh\"]\n";
const SEND: &str = "description = \"Sends.\"\neffect = \"irreversible\"\nprogram = [\"sh\"]\n";

/// Returns the tools offered to the role `one`, and its warnings, in a bundle that has a read tool and a write tool.
fn offered_in(file: (&str, &str), own_tool: &str) -> (String, String) {
    let reading = reading(&[file, (own_tool, LOOKUP), ("tools/send.toml", SEND)]);
    assert_eq!(reading.flaws, [], "{}", file.1);
    let spec = |name: String| ToolSpec {
        name,
        description: String::new(),
        schema: Arc::default(),
        effect: EffectClass::Read,
    };
    let built_in: Arc<[ToolSpec]> = known().tools.into_iter().map(spec).collect();
    let roles = Roles::new(Arc::new(reading.bundle)).expect("the bundle is ready");
    let there = roles.offered_tools(&built_in);
    let offered = roles.get("one").expect("the role exists").tools(&there);
    let mut offered: Vec<&str> = offered.map(|tool| tool.name.as_str()).collect();
    offered.sort_unstable();
    let warnings = reading.warnings.iter().filter(|warning| warning.file == file.0);
    (offered.join(" "), warnings.map(ToString::to_string).collect())
}

fn offered(keys: &str) -> (String, String) {
    let text = format!("---\ndescription: Audits.\n{keys}\n---\nAudit.\n");
    offered_in(("roles/one.md", &text), "tools/lookup.toml")
}

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    for (keys, expected) in cases {
        assert_eq!(offered(keys).0, *expected, "{keys}");
    }
}

#[test]
fn omitting_tools_grants_only_read_only_builtins() {
    check(&[
        ("", ALL_READING),
        ("tools: []", ""),
        ("tools: ''", ""),
        ("tools:", ""),
        ("tools: Bash", ""),
    ]);
}

#[test]
fn existing_roles_keep_their_tools() {
    let wildcard = "list_files lookup post_artifact read_file search";
    check(&[
        ("anthill: {}", ""),
        ("anthill:", ""),
        ("tools: [search]", "search"),
        ("tools: ['*']", wildcard),
        ("tools: ['*']\nanthill: {}", wildcard),
        ("tools: [search, grep, send]\nanthill: {}", "grep search send"),
    ]);
    assert_eq!(
        offered_in(("roles/one.md", "Audit.\n"), "tools/lookup.toml").0,
        ""
    );
}

#[test]
fn coding_assistant_tool_names_are_translated() {
    check(&[
        (
            "tools: Read, Bash(git log, git diff), Glob",
            "glob list_files read_file",
        ),
        ("tools: Read Grep", "grep read_file search"),
        ("tools:\n- LS\n- Read(**)", "list_files read_file"),
        ("tools: ['search', 'read', 'edit']", ALL_READING),
        ("tools: ['search/codebase', 'read/problems']", "grep search"),
        ("tools: Read, Grep\nanthill: {}", "grep read_file search"),
    ]);
    let copilot = |tools: &str| {
        let text = format!("---\ntools: {tools}\n---\n");
        offered_in(("roles/one.agent.md", &text), "tools/lookup.toml").0
    };
    assert_eq!(copilot("[search]"), ALL_READING);
    assert_eq!(
        copilot("*"),
        "glob grep list_files lookup post_artifact read_file search"
    );
}

#[test]
fn denied_tools_are_withheld() {
    check(&[
        ("disallowedTools: Write, Grep", "glob list_files read_file"),
        ("disallowed-tools: [read, GLOB]", "grep search"),
        ("disallowedTools:Read", "glob grep list_files search"),
        ("disallowedTools: '*'", ""),
        (
            "tools: ['*', send]\ndisallowedTools: search, look*\nanthill: {}",
            "list_files post_artifact read_file send",
        ),
        (
            "tools: {read: false, write: false, lookup: true}",
            "glob grep list_files lookup search",
        ),
        ("tools: {'*': false, read: true}", "read_file"),
        ("tools: {'*': true}", ALL_READING),
        ("permission: deny", ""),
        ("permission: allow", ALL_READING),
        ("permission: {'*': deny, grep: allow, send: allow}", "grep search"),
        (
            "permission: {edit: deny, bash: {'git *': ask}, list: deny}",
            "glob grep read_file search",
        ),
        (
            "permissions: [{action: read, resource: '*', effect: deny}]",
            "glob grep list_files search",
        ),
    ]);
}

#[test]
fn unenforceable_restriction_withholds_the_tool_and_warns() {
    for (keys, expected, warning) in [
        (
            "tools: Read(./docs/**), LS",
            "list_files",
            "`Read(./docs/**)` is not granted",
        ),
        (
            "disallowedTools: Read(./keys/*)",
            "glob list_files",
            "withholds `grep`, `read_file`, `search`",
        ),
        (
            "permission: {read: {'*': allow, '*.pem': deny}}",
            "glob list_files",
            "path patterns",
        ),
        (
            "permission: {read: {'*': deny, 'src/*': allow}}",
            "glob grep list_files search",
            "path patterns",
        ),
        (
            "permission: {grep: ask}",
            "glob list_files read_file",
            "`ask` cannot be enforced",
        ),
        ("disallowedTools: Raed", ALL_READING, "did you mean `Read`?"),
        ("permissions: read-only", ALL_READING, "`permissions` is ignored"),
    ] {
        let (tools, warnings) = offered(keys);
        assert_eq!(tools, expected, "{keys}");
        assert!(warnings.contains(warning), "{keys}: {warnings}");
    }
}

#[test]
fn a_bundle_may_have_its_own_grep() {
    let with_own = |keys: &str| {
        offered_in(
            ("roles/one.md", &format!("---\n{keys}\n---\n")),
            "tools/grep.toml",
        )
        .0
    };
    assert_eq!(with_own("name: one"), "glob list_files read_file search");
    assert_eq!(with_own("tools: Grep"), "search");
    assert_eq!(with_own("tools: grep, Bash"), "grep");
    assert_eq!(
        with_own("tools: '*'\nanthill: {}"),
        "grep list_files post_artifact read_file search"
    );
}
