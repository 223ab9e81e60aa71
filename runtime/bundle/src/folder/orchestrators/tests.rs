//! Tests of collections of agent files.

use crate::folder::tests::known;
use crate::folder::{Files, ParsedBundle, read};

/// Reads a collection of the agents `code-reviewer`, `tester` and `lead`, whose file is given.
fn collection(lead: &str) -> ParsedBundle {
    with_members(lead, "---\ndescription: Works.\n---\nWork.")
}

fn with_members(lead: &str, member: &str) -> ParsedBundle {
    let files = [("lead", lead), ("code-reviewer", member), ("tester", member)];
    let files: Files = files
        .map(|(name, text)| (format!(".claude/agents/{name}.md"), text.into()))
        .into();
    let mut catalog = known();
    catalog.tools.insert("delegate".to_owned());
    read(&files, &catalog)
}

#[test]
fn a_subagent_tool_delegates_to_the_agents_that_the_file_allows() {
    for (keys, delegates, warnings) in [
        ("tools: Read, Task", "code-reviewer tester", 0),
        ("tools: Agent(tester, other), Read", "tester", 0),
        ("tools: [agent]\nagents: [Code Reviewer]", "code-reviewer", 0),
        (
            "tools: [agent/runSubagent]\nagents: ['*']",
            "code-reviewer tester",
            0,
        ),
        (
            "tools: {task: true}\npermission: {task: {'code-*': allow, '*': deny}}",
            "code-reviewer",
            0,
        ),
        ("tools: {task: false}", "", 0),
        ("tools: Task\ndisallowedTools: Task", "", 0),
        ("tools: Task(other)", "", 1),
    ] {
        let parsed = collection(&format!("---\ndescription: Leads.\n{keys}\n---\nLead."));
        assert_eq!(parsed.flaws, [], "{keys}");
        assert_eq!(parsed.bundle.delegates_of("lead").join(" "), delegates, "{keys}");
        assert_eq!(parsed.warnings.len(), warnings, "{keys}: {:?}", parsed.warnings);
    }
}

#[test]
fn a_malformed_delegate_is_reported_in_its_own_file() {
    let team = with_members(
        "---\nanthill: {delegates: [tester]}\n---",
        "---\ntool: [Read]\n---",
    );
    let [flaw] = team.flaws.as_slice() else {
        panic!("{:?}", team.flaws)
    };
    assert_eq!((flaw.file.as_str(), flaw.line), (".claude/agents/tester.md", 2));
    assert!(flaw.message.contains("did you mean `tools`"), "{flaw:?}");
}

#[test]
fn a_team_keeps_its_lead_and_primary_agents_get_no_subtasks() {
    let team = with_members(
        "---\nanthill: {delegates: [tester]}\n---",
        "---\ntools: Task\n---",
    );
    assert_eq!(team.bundle.lead(), Some("lead"));
    let primaries = with_members("---\ntools: Task\n---", "---\nmode: primary\n---");
    assert_eq!(primaries.bundle.delegates_of("lead"), [""; 0]);
}

#[test]
fn a_malformed_agent_file_is_skipped_unless_it_was_written_for_anthill() {
    let parsed = collection("---\ndescription: Leads.\n----------\nLead.");
    assert_eq!((parsed.flaws.len(), parsed.bundle.roles.len()), (0, 2));
    assert!(
        parsed.warnings[0]
            .message
            .starts_with("this file is ignored: unterminated")
    );
    assert_eq!(collection("---\nanthill: {}\n----------\nLead.").flaws.len(), 1);
}
