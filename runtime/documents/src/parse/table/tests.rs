//! Rows of Markdown, HTML and XML tables carry their headers.

use super::super::tests::check_structure;
use super::super::{ParseContext, parse};
use super::*;
use crate::format::InputFormat;

#[test]
fn markdown_rows_keep_their_columns() {
    check_structure(
        "a.md",
        "| Flag | Type | Default |\n|---|:-:|--|\n| `--wax` | `a \\| b`, c\\|d | **on** |\n| --hum | | off |\n| | | 3 |\n\nAfter.\n\n\
         | | |\n|-|-|\n| no | header |\n",
        &[
            "Flag | Type | Default",
            "{Flag | Type | Default} --wax | a \u{a6} b, c|d | on",
            "{Flag | Type | Default} --hum |  | off",
            "{Flag | Type | Default} |  | 3",
            "After.",
            "no | header",
        ],
    );
}

#[test]
fn html_headers_are_marked_or_inferred() {
    let expected = ["Hives", "Site | Kg", "{Site | Kg} Old orchard | 31"];
    for head in [
        "<tr><th>Site<th>Kg",
        "<thead><tr><td>Site</td><td>Kg</td></tr></thead>",
        "<tr><td><b>Site</b></td><td><p>Kg</p></td></tr>",
        "<tr hidden><td>x<td>y<tr><th>Site<th>Kg",
    ] {
        let page = format!(
            "<table><caption>Hives</caption>{head}\n<tr>\n<td><p>Old<br>orchard</p></td>\n<td>31</td></tr></table>\
             <p>A page with enough text to hide what is hidden.</p>"
        );
        check_structure(
            "a.html",
            &page,
            &[
                &expected[..],
                &["A page with enough text to hide what is hidden."],
            ]
            .concat(),
        );
    }
    check_structure(
        "a.xml",
        "<table><thead><row><entry>Site</entry><entry>Kg</entry></row></thead><tbody><row><entry/><entry>31</entry></row></tbody></table>",
        &["Site | Kg", "{Site | Kg} | 31"],
    );
}

#[test]
fn labelled_or_value_only_html_rows_have_no_header() {
    check_structure(
        "a.html",
        "<table><tr><th>Site<td>Orchard<tr><th>Keeper<td>Ida</table><table><tr><td>Heath<td>12<tr><td>Moor<td>9</table>",
        &["Site | Orchard", "Keeper | Ida", "Heath | 12", "Moor | 9"],
    );
}

#[test]
fn merged_cells_keep_the_columns_aligned() {
    check_structure(
        "a.html",
        "<table><tr><th rowspan=2>Site<th colspan=2>Kg<tr><th>May<th>June\
         <tr><td rowspan=2>Heath<td>1<td>2<tr><td>3<td rowspan=2>4<tr><td colspan=2>Moor<tr><td>Fen<td>5<td>6</table>",
        &[
            "Site | Kg | Kg",
            "| May | June",
            "{Site | Kg May | Kg June} Heath | 1 | 2",
            "{Site | Kg May | Kg June} Heath | 3 | 4",
            "{Site | Kg May | Kg June} Moor |  | 4",
            "{Site | Kg May | Kg June} Fen | 5 | 6",
        ],
    );
}

#[test]
fn layout_tables_stay_prose() {
    check_structure(
        "a.html",
        "<table><tr><td>Menu<td><h1>Bees<a href='#b'>&para;</a></h1><h3>Food</h3><table><tr><th>A<th>B<tr><td>1<td>2</table>\
         <tr><td>Side<td><p>They fly.</p><p>They return.</p><tr><td><pre>1</pre><td><pre>fly()</pre><tr><td>Alone</table>",
        &[
            "Menu",
            "Bees",
            "Bees > Food: A | B",
            "Bees > Food: {A | B} 1 | 2",
            "Bees > Food: Side",
            "Bees > Food: They fly.",
            "Bees > Food: They return.",
            "Bees > Food: `1`",
            "Bees > Food: `fly()`",
            "Bees > Food: Alone",
        ],
    );
}

#[test]
fn an_html_table_in_markdown_may_have_empty_lines() {
    check_structure(
        "a.md",
        "<table>\n<tr><th>Site</th><th>Kg</th></tr>\n\n<tr><td>Fen</td><td>5</td></tr>\n</table>\n",
        &["Site | Kg", "{Site | Kg} Fen | 5"],
    );
}

#[test]
fn a_huge_header_is_shared_and_its_copies_are_limited() {
    let header = format!("{},", "long label ".repeat(100)).repeat(40);
    let text = format!("{header}\n1\n{}\n", "22,".repeat(40));
    let rows = parse(InputFormat::Table, &text, &ParseContext::default()).renderings;
    let [short, full] = [&rows[1], &rows[2]].map(|row| row.role.header.clone().expect("it has a header"));
    assert!(Arc::ptr_eq(&short, &full) && full.len() <= HEADER_BYTES_MAX);
    assert!(
        full.split(CELL_SEPARATOR)
            .all(|label| label.len() <= LABEL_BYTES_MAX)
    );
    let copied = [&rows[1], &rows[2]].map(|row| row.structure().header.unwrap_or_default().len());
    assert_eq!(copied, [512, full.len()]);
}

#[test]
fn tables_are_tracked_up_to_a_depth_and_a_width() {
    let mut tables = TableStack::default();
    (0..=NESTED_MAX).for_each(|_| tables.open());
    assert_eq!(tables.0.len(), NESTED_MAX);
    assert_eq!(
        RowBuilder::starting_at(COLUMNS_MAX + 1).next_column(),
        COLUMNS_MAX
    );
}
