//! Nested Markdown, outlines, code, and the extensions of documentation sites.

use super::super::tests::check_structure;
use super::super::{ParseContext, parse};
use super::NESTED_MAX;
use crate::format::InputFormat;

/// What is read of some words that stand in this many fences of Markdown.
fn read(fences: usize) -> String {
    let text = (0..fences).fold("**bold** word".to_owned(), |inside, level| {
        let fence = "`".repeat(3 + level);
        format!("Words.\n\n{fence}md\n{inside}\n{fence}\n")
    });
    let mut parsed = parse(InputFormat::Markdown, &text, &ParseContext::default());
    parsed.renderings.pop().expect("there is text").text
}

#[test]
fn nested_markdown_fences_have_a_depth_limit() {
    assert_eq!(read(NESTED_MAX), "bold word");
    assert_eq!(read(NESTED_MAX + 1), "**bold** word");
}

#[test]
fn headings_nest_below_the_front_matter_title() {
    check_structure(
        "a.md",
        "---\ntitle: \"Hive\"\n---\n\nIntro.\n\n# Hive\n\nOne.\n\n### Combs {#combs}\n\nTwo.\n\n\
         ## GET /hives/{id}\n\nThree.\n\nWax\n===\n\n```sh\nmelt\n```\n\n    pour\n",
        &[
            "title: Hive",
            "Hive: Intro.",
            "Hive: One.",
            "Hive > Combs: Two.",
            "Hive > GET /hives/{id}: Three.",
            "Hive > Wax: `melt`",
            "Hive > Wax: `pour`",
        ],
    );
}

#[test]
fn admonitions_and_tabs_are_prose() {
    check_structure(
        "a.md",
        "!!! warning \"Mind the smoke\"\n    Light it **outside**.\n\n    Then wait.\n\n\
         === \"Linux\"\n\n    ```sh\n    smoke --on\n    ```\n\n    ???+ tip\n\n        | Fuel | Minutes |\n        |---|---|\n        | Pine | 20 |\n\n\
         :::note[Veils]\nWear one.\n:::\n\n> [!TIP]\n> Move slowly.\n\n{{< caution >}}\nBees sting.\n{{< /caution >}}\n\n\
         ```{note}\nSo do *wasps*.\n```\n\n```\n!!! note\n```\n\n!!! Keep away from it\n\n::: hive.open\n",
        &[
            "Mind the smoke",
            "Light it outside.",
            "Then wait.",
            "Linux",
            "`smoke --on`",
            "Fuel | Minutes",
            "{Fuel | Minutes} Pine | 20",
            "Veils",
            "Wear one.",
            "Move slowly.",
            "Bees sting.",
            "So do wasps.",
            "`!!! note`",
            "!!! Keep away from it",
            "hive.open",
        ],
    );
}

#[test]
fn mdx_omits_components_and_has_no_indented_code() {
    check_structure(
        "a.mdx",
        "import {\n  Tabs } from './tabs';\n\n## Setup {/* #setup */}\n\n<Tabs>\n  <Tab value={1}>\n    Run `hive`\n    twice.\n\n    \
         ```js\n    import hive from 'hive';\n    ```\n  </Tab>\n</Tabs>\n\n{/* no */}\nDone.\n",
        &[
            "Setup: Run hive twice.",
            "Setup: `import hive from 'hive';`",
            "Setup: Done.",
        ],
    );
}
