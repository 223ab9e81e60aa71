//! The structure of passages is preserved across splits, and rows can be quoted.

use anthill_contracts::job::document::Structure;

use super::*;
use crate::format::InputFormat;
use crate::{parse, split};

const ROWS: usize = 120;

/// Returns a document with numbered rows. `#` in a row stands for its number, and `_` for a text of varying length.
fn repeated([before, row, after]: [&str; 3]) -> String {
    let row = |number: usize| {
        let note = "dry ".repeat(number * 7 % 170) + "land";
        row.replace('#', &number.to_string()).replace('_', &note)
    };
    [before, &(0..ROWS).map(row).collect::<String>(), after].concat()
}

fn read(path: &str, text: &str, chunk_bytes: u64) -> Vec<Passage> {
    let limits = SourceLimits {
        chunk_bytes,
        ..SourceLimits::default()
    };
    let folder = Folder::with_limits(&[(path, text.as_bytes())], limits);
    let slices = slices(&folder.document(path));
    assert_eq!(slices.len() > 1, chunk_bytes < text.len() as u64, "{path}");
    let read = |slice| folder.sources.read(slice).expect("it can be read");
    slices.iter().flat_map(read).collect()
}

#[test]
fn rows_are_unchanged_by_splitting() {
    for (path, parts) in [
        ("a.csv", ["\u{feff}Title\n\nSite;Note\n", "s#;\"_\nhere\"\n", ""]),
        (
            "a.md",
            [
                "# A\n\nx\n\n## B\n\n| Site | Note |\n|--|--|\n",
                "| s# | _ |\n",
                "\nEnd.\n",
            ],
        ),
        (
            "b.md",
            [
                "!!! note\n\n    | Site | Note |\n    |--|--|\n",
                "    | s# | _ |\n",
                "\n    End.\n",
            ],
        ),
        ("c.md", ["> Site | Note\n> --|--\n", "> s# | _\n", "\nEnd.\n"]),
        (
            "d.md",
            [
                "<table>\n<tr><th>Site<th>Note\n",
                "<tr>\n<td>s#</td>\n<td>_</td>\n</tr>\n",
                "</table>\n",
            ],
        ),
        (
            "a.html",
            [
                "<h1>A</h1>x<h2>B</h2><table><tr><th>Site<th>Note<tr><td rowspan=500>s<td>y",
                "<tr><td><p>#</p>\n<p>_</p></td></tr>",
                "</table>End.",
            ],
        ),
        (
            "a.org",
            ["| Site | Note |\n|---+---|\n", "| s# | _ |\n", "End.\n"],
        ),
        (
            "a.rst",
            [
                ".. list-table::\n  :header-rows: 1\n\n  * - Site\n    - Note\n",
                "  * - s#\n    - _\n",
                "End.\n",
            ],
        ),
        (
            "a.adoc",
            ["== A\n\n|===\n|Site |Note\n", "\n|s# |_\n", "|===\nEnd.\n"],
        ),
    ] {
        let text = repeated(parts);
        let whole = read(path, &text, SourceLimits::CHUNK_BYTES_MAX);
        let has_header = |passage: &&Passage| passage.structure.header.as_deref() == Some("Site | Note");
        assert!(whole.iter().filter(has_header).count() >= ROWS, "{path}");
        let cut = read(path, &text, 1024);
        assert_eq!(
            cut.iter().zip(&whole).find(|(cut, whole)| cut != whole),
            None,
            "{path}"
        );
        assert_eq!(cut.len(), whole.len(), "{path}");
    }
}

#[test]
fn outlines_and_code_survive_splitting() {
    for (path, parts, is_code) in [
        ("a.md", ["# A\n## B\n```\n", "s# _\n\n", "```\n"], true),
        ("b.md", ["# A\n## B\n!!! note\n\n", "    s# _\n\n", ""], false),
        (
            "a.html",
            ["<h1>A</h1><h3>B</h3><pre>", "s# _\n\n", "</pre>"],
            true,
        ),
        (
            "a.rst",
            ["A\n===\nB\n---\n.. code:: sh\n\n", "   s# _\n\n", ""],
            true,
        ),
        ("a.adoc", ["= A\n== B\n----\n", "s# _\n\n", "----\n"], true),
    ] {
        let passages = read(path, &repeated(parts), 1024);
        let expected = Structure {
            outline: vec!["A".to_owned()],
            is_code,
            header: None,
        };
        let matches = passages.iter().filter(|passage| passage.structure == expected);
        assert!(matches.count() >= ROWS, "{path}");
    }
}

#[test]
fn a_row_longer_than_a_chunk_keeps_its_header_and_columns() {
    let long = "wet, \"\"cold\"\"\nland ".repeat(300);
    let passages = read(
        "a.csv",
        &format!("Site,Note,Kg\nFen,\"{long}\",7\nMoor,dry,9\n"),
        1024,
    );
    let [_, first, middle @ .., end, last] = passages.as_slice() else {
        panic!("the row is cut: {passages:?}");
    };
    assert!(first.text.starts_with("Fen | wet, \"cold\" land") && end.text.ends_with("land | 7"));
    assert!(middle.iter().all(|part| part.text.rfind('|') == Some(0)));
    assert_eq!(last.text, "Moor | dry | 9");
    assert!(
        passages[1..]
            .iter()
            .all(|row| row.structure.header.as_deref() == Some("Site | Note | Kg"))
    );
}

#[test]
fn extracted_tables_survive_splitting() {
    let text = repeated(["# A\n\n| Site | Note |\n", "| s# | _ |\n", "\nEnd."]);
    let mut context = parse::ParseContext::default();
    let whole = parse::parse(InputFormat::Extracted, &text, &context).renderings;
    let mut parts = Vec::new();
    for piece in split::segments(InputFormat::Extracted, &text, 1024) {
        let mut parsed = parse::parse(
            InputFormat::Extracted,
            &text[piece.range.0..piece.range.1],
            &context,
        );
        parsed
            .renderings
            .iter_mut()
            .for_each(|part| part.shift_by(piece.range.0));
        parts.append(&mut parsed.renderings);
        context = parsed.context;
    }
    assert_eq!(whole.len(), ROWS + 2);
    assert_eq!(parts, whole);
}

#[test]
fn quoted_row_or_cells_map_to_the_source_text() {
    for (path, text, row, cells) in [
        (
            "a.csv",
            "site;kg;keeper;note\nHeath;;Ida;\"a \"\"dry\"\" year\"\n",
            "Heath;;Ida;\"a \"\"dry\"\" year\"",
            "Heath;;Ida",
        ),
        (
            "a.md",
            "|a|b|c|d|\n|-|-|-|-|\n|**Heath**||Ida|a \"dry\" year|\n",
            "**Heath**||Ida|a \"dry\" year",
            "**Heath**||Ida",
        ),
        (
            "a.html",
            "<table><tr><td>Heath<td><td>Ida<td>a &quot;dry&quot; year</table>",
            "Heath<td><td>Ida<td>a &quot;dry&quot; year",
            "Heath<td><td>Ida",
        ),
    ] {
        let folder = Folder::new(&[(path, text.as_bytes())]);
        let located = |quote| folder.locate(path, quote).map(|found| found.quote);
        assert_eq!(located("Heath |  | Ida | a \"dry\" year").as_deref(), Some(row));
        assert_eq!(located("heath | | Ida").as_deref(), Some(cells));
        assert_eq!(located("Heath | Ida"), None);
    }
}

#[test]
fn padding_and_colour_codes_are_stripped_from_cells() {
    let passages = read("a.csv", "site,kg\nFen\0\0,\u{1b}[1;32m3\u{1b}[0m\n", 1024);
    assert_eq!(passages[1].text, "Fen | 3");
    let binary = Folder::new(&[("a.csv", b"\0\x01\x02,\x03\0")]);
    assert_eq!(binary.list().skipped[0].reason, SkipReason::Binary);
}
