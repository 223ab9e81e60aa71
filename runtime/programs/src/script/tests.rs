//! Parsing of shebang lines into an interpreter or a problem.

use super::*;

fn parse(head: &str) -> Script {
    let find = |name: &str| if name == "tool" { "/bin/cat" } else { name }.into();
    Script::parse(head.as_bytes(), find)
}

#[test]
fn the_interpreter_is_found() {
    for head in [
        "#!/bin/cat\n",
        "#! /bin/cat -u\r\n",
        "#!/usr/bin/env tool\n\r\n",
        "#!/usr/bin/env -S A=1 tool -u\n",
    ] {
        let expected = Script {
            interpreter: Some("/bin/cat".into()),
            flaw: None,
        };
        assert_eq!(parse(head), expected, "{head:?}");
    }
    assert_eq!(parse("\u{7f}ELF\r\n"), Script::default());
}

#[test]
fn a_defect_is_named() {
    for (head, expected) in [
        ("#!/bin/cat\r\n", "CR LF"),
        ("#!/bin/sh -e\r\n", "CR LF"),
        ("#!/usr/bin/env tool\r\n", "CR LF"),
        ("\u{feff}#!/bin/cat\n", "byte order mark"),
        ("#!/no/such/lua\n", "interpreter `/no/such/lua`"),
        ("#!/usr/bin/env lua\u{1b}\n", "interpreter `lua\\u{1b}`"),
    ] {
        let flaw = parse(head).flaw.unwrap_or_default();
        assert!(flaw.contains(expected), "{head:?}: {flaw}");
    }
}
