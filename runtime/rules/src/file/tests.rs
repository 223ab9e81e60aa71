//! Invalid files are rejected with the line and a remedy.

use super::*;

fn flaws(text: &str, author: Author) -> Vec<String> {
    let flaws = PolicyFile::parse(text, author).err().unwrap_or_default();
    flaws.iter().map(PolicyFileError::to_string).collect()
}

#[track_caller]
fn check(text: &str, author: Author, expected: &str) {
    let found = flaws(text, author);
    assert!(
        found.len() == 1 && found[0].starts_with(expected),
        "{text}: {found:?}"
    );
}

#[test]
fn invalid_rules_are_rejected() {
    for (keys, expected) in [
        ("wen = 'true'", "5: unknown field `wen`, expected one of"),
        (
            "when = 'amount > 5'",
            "5: rule `a`: unknown variable `amount`; use",
        ),
        ("tools = []", "2: rule `a`: `tools` is empty"),
        ("tools = ['*']", "2: rule `a`: invalid tool name `*`"),
        ("quorum = 0", "2: rule `a`: invalid quorum 0"),
        ("approvers = []", "2: rule `a`: a quorum of 1 needs more"),
        (
            "quorum = 2\napprovers = ['x', 'x']",
            "2: rule `a`: a quorum of 2 needs more",
        ),
        ("approvers = ['finance']", "2: rule `a`: invalid `approvers`"),
        ("expires = '0s'", "2: rule `a`: invalid `expires`"),
        ("expires = '400d'", "2: rule `a`: invalid `expires`"),
        ("expires = 'soon'", "5: invalid duration `soon`"),
        (
            "[[rules]]\nname = 'a'\ndecision = 'deny'",
            "5: rule `a`: an earlier rule",
        ),
        (
            "[[rules]]\nname = 'b,c'\ndecision = 'deny'",
            "5: rule `b,c`: invalid name",
        ),
        (
            "[[rules]]\nname = 'b'\ndecision = 'deny'\nquorum = 2",
            "5: rule `b`: `quorum`",
        ),
        ("[[rules]]\nname = 'b'", "5: missing field `decision`"),
        ("[[tests]]\ntool = 'refund'", "5: the test is incomplete"),
        (
            "[[tests]]\ntool = 'x'\nexpect = 'ask'\nargs = 5",
            "5: the test's `args`",
        ),
        ("[[tests]]\nspent = { dollars = 1 }", "6: unknown field `dollars`"),
        ("[[rule]]", "5: unknown field `rule`"),
    ] {
        let text = format!("\n[[rules]]\nname = 'a'\ndecision = 'ask'\n{keys}\n");
        check(&text, Author::Operator, expected);
    }
}

#[test]
fn a_bundle_cannot_allow_anything() {
    let text = "default = 'allow'\n[[rules]]\nname = 'a'\ndecision = 'allow'\n";
    assert_eq!(flaws(text, Author::Operator), [""; 0]);
    assert_eq!(
        flaws(text, Author::Bundle),
        [
            "1: a bundle cannot set `default = \"allow\"`; remove it, or use `ask` or `deny`",
            "2: rule `a`: a bundle can only tighten the policy; use `ask` or `deny`"
        ]
    );
}

#[test]
fn a_bundle_has_lower_limits() {
    let rules = |count: usize, keys: &str| {
        let rules =
            (0..count).map(|index| format!("[[rules]]\nname = 'r{index}'\ndecision = 'deny'\n{keys}"));
        rules.collect::<Vec<_>>().join("\n")
    };
    for (text, expected) in [
        ("#".repeat(65_537), "1: the file is larger than 65536 bytes"),
        (rules(201, ""), "801: the file has more than 200 rules"),
        (
            rules(17, "when = 'tool.matches(\"a\")'"),
            "68: rule `r16`: the file has too many patterns",
        ),
    ] {
        check(&text, Author::Bundle, expected);
        assert_eq!(flaws(&text, Author::Operator), [""; 0]);
    }
}

#[test]
fn a_rule_covers_a_tool_by_every_name_that_grants_it() {
    for (name, covered, other) in [
        ("mcp__shop", "mcp__shop__pay", "mcp__shopping__pay"),
        ("mcp__shop__*", "mcp__shop__pay", "mcp__crm__pay"),
        ("my.shop/*", "mcp__my_shop__pay", "pay"),
        ("shop/pay", "mcp__shop__pay", "mcp__shop__payout"),
        ("Bash", "bash", "grep"),
        ("Edit", "write_file", "read_file"),
        ("Skill", "run_skill_script", "bash"),
        ("search", "search", "grep"),
    ] {
        let text = format!("[[rules]]\nname = \"r\"\ntools = [\"{name}\"]\ndecision = \"deny\"\n");
        let file = PolicyFile::parse(&text, Author::Operator).expect("a valid policy");
        assert!(
            file.rules[0].covers(covered, &BTreeSet::new()) && !file.rules[0].covers(other, &BTreeSet::new()),
            "{name}"
        );
        assert_eq!(
            file.rules[0].covers(covered, &[name.to_owned()].into()),
            name == covered
        );
    }
}

#[test]
fn ambiguous_unicode_regex_class_gets_a_warning() {
    for (pattern, warnings) in [(r"^\d+$", 1), (r"(?u)^\d+$", 0), (r"[0-9]\\d", 0)] {
        let text =
            format!("[[rules]]\nname = 'a'\ndecision = 'allow'\nwhen = 'args.id.matches(r\"{pattern}\")'");
        assert_eq!(
            PolicyFile::parse(&text, Author::Operator)
                .expect("a policy")
                .dialect_warnings()
                .count(),
            warnings
        );
    }
}
