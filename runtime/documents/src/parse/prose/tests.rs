//! Outlines, code and tables in plain text, reStructuredText and `AsciiDoc`.

use super::super::tests::check_structure;

#[test]
fn underlines_are_ranked_by_first_use() {
    check_structure(
        "a.rst",
        ".. _top:\n\n====\nHive\n====\n\nOne.\n\nComb\n====\n\nTwo.\n\nCell\n~~~~\n\nThree.\n\nWax\n====\n\nFour.\n",
        &[
            "Hive: One.",
            "Hive > Comb: Two.",
            "Hive > Comb > Cell: Three.",
            "Hive > Wax: Four.",
        ],
    );
}

#[test]
fn literal_blocks_and_code_directives_are_code() {
    check_structure(
        "a.txt",
        "Run this::\n\n    hive open\n    hive close\n\n-   An item::\n\n        smoke\n\n    More of it.\n\n\
         .. code-block:: python\n   :linenos:\n\n   fly()\n\n.. note:: Bees\n   sting.\n\n>>> count(1)\n1\n\n>>> You wrote this.\n",
        &[
            "Run this::",
            "`hive open\nhive close`",
            "An item::",
            "`smoke`",
            "More of it.",
            "`fly()`",
            "Bees sting.",
            "`>>> count(1)\n1`",
            ">>> You wrote this.",
        ],
    );
}

#[test]
fn drawn_tables_give_rows_with_their_header() {
    let expected = [
        "Before.",
        "Site | Note",
        "{Site | Note} Heath | dry and warm",
        "{Site | Note} Moor | wet",
        "After.",
    ];
    for table in [
        "| Site | Note |\n|------+------|\n| Heath | dry and warm |\n| Moor | wet |\n",
        "| Site | Note |\n| Heath | dry and warm |\n| Moor | wet |\n",
        " Site  | Note\n-------+-----\n Heath | dry and warm\n Moor  | wet\n",
        "+-------+---------+\n| Site  | Note    |\n+=======+=========+\n| Heath | dry and |\n|       | warm    |\n\
         +-------+---------+\n| Moor  | wet     |\n+-------+---------+\n",
        "┌──┬──┐\n│ Site │ Note │\n├──┼──┤\n│ Heath │ dry and warm │\n│ Moor │ wet │\n└──┴──┘\n",
        "=====  ====\nSite   Note\n=====  ====\nHeath  dry and\n       warm\n\nMoor   wet\n=====  ====\n",
        "Site   Note\n-----  ----\nHeath  dry and warm\nMoor   wet\n",
        ".. list-table::\n   :header-rows: 1\n\n   * - Site\n     - Note\n   * - Heath\n     - dry and\n\n       warm\n   * - Moor\n     - wet\n",
    ] {
        check_structure("a.rst", &format!("Before.\n\n{table}\nAfter.\n"), &expected);
    }
}

#[test]
fn a_grid_without_a_header_rule_has_no_header() {
    let rows = ["kind | text", "path | file", "size | long"];
    let rule = "+------+------+\n";
    check_structure(
        "a.rst",
        &(rows.map(|row| format!("{rule}| {row} |\n")).concat() + rule),
        &rows,
    );
}

#[test]
fn a_simple_table_without_a_header_rule_has_no_header() {
    check_structure(
        "a.rst",
        "===  ===\nFen  wet\nTor  dry\n===  ===\n",
        &["Fen | wet", "Tor | dry"],
    );
}

#[test]
fn pipes_in_prose_are_not_a_table() {
    check_structure(
        "a.txt",
        "| A line block\n| of verse\n\nEither a | b\n------------\n\nText.\n",
        &["| A line block | of verse", "Either a | b: Text."],
    );
}

#[test]
fn asciidoc_has_titles_listings_and_tables() {
    check_structure(
        "a.adoc",
        "= Hive\n\nOne.\n\n[[comb]]\n== Comb\nTwo.\n\n[source,sh]\n----\n== no title\n----\n\n\
         [cols=\"1,2\",options=\"header\"]\n|===\n|Site\n^|Kg\n\n|Heath\na|twelve\nor so\n\n| |9\n|===\n\n\
         |===\n|Site |Kg\n\n|Fen\n|3\n|===\nEnd.\n",
        &[
            "Hive: One.",
            "Hive > Comb: Two.",
            "Hive > Comb: `== no title`",
            "Hive > Comb: Site | Kg",
            "Hive > Comb: {Site | Kg} Heath | twelve or so",
            "Hive > Comb: {Site | Kg} | 9",
            "Hive > Comb: Site | Kg",
            "Hive > Comb: {Site | Kg} Fen | 3",
            "Hive > Comb: End.",
        ],
    );
}
