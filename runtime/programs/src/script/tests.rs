//! Parsing of shebang lines into an interpreter or a problem.

use super::*;

fn parse(head: &str) -> ScriptInfo {
    let find = |name: &str| if name == "tool" { "/bin/cat" } else { name }.into();
    ScriptInfo::parse(head.as_bytes(), find)
}

#[test]
fn the_interpreter_is_found() {
    for head in [
        "#!/bin/cat\n",
        "#! /bin/cat -u\r\n",
        "#!/usr/bin/env tool\n\r\n",
        "#!/usr/bin/env -S A=1 tool -u\n",
    ] {
        let expected = ScriptInfo {
            interpreter: Some("/bin/cat".into()),
            problem: None,
        };
        assert_eq!(parse(head), expected, "{head:?}");
    }
    assert_eq!(parse("\u{7f}ELF\r\n"), ScriptInfo::default());
}

#[test]
fn invalid_shebang_is_explained() {
    for (head, expected) in [
        ("#!/bin/cat\r\n", "CR LF"),
        ("#!/bin/sh -e\r\n", "CR LF"),
        ("#!/usr/bin/env tool\r\n", "CR LF"),
        ("\u{feff}#!/bin/cat\n", "byte order mark"),
        ("#!/no/such/lua\n", "interpreter `/no/such/lua`"),
        ("#!/usr/bin/env lua\u{1b}\n", "interpreter `lua\\u{1b}`"),
    ] {
        let flaw = parse(head).problem.unwrap_or_default();
        assert!(flaw.contains(expected), "{head:?}: {flaw}");
    }
}
