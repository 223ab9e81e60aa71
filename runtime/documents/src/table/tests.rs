//! Reading tables in the formats that users save them in.

use std::collections::BTreeMap;

use anthill_contracts::job::table::TableRow;

use super::*;
use crate::parse::header::SAMPLE_ROWS;

mod fuzz;

/// Returns the header and the rows with `|` between cells and `/` between rows, or the error.
fn read(name: &str, bytes: impl Into<Vec<u8>>, wanted: &str) -> String {
    let request = TableRequest {
        columns: wanted.split_terminator('+').map(str::to_owned).collect(),
        ..TableRequest::default()
    };
    let LoadedTable { header, batches, .. } =
        match read_text(name, bytes.into(), &request, &RowFilter::default()) {
            Ok(table) => table,
            Err(error) => return error.message,
        };
    let names: Vec<_> = header.columns.iter().map(|column| column.name.as_str()).collect();
    let rows = batches
        .finish()
        .into_iter()
        .flat_map(|batch| TableRow::all_in(&batch).expect("rows"));
    let rows = rows.map(|row| {
        (0..names.len())
            .map(|column| row.cell(column).text())
            .collect::<Vec<_>>()
            .join("|")
    });
    [names.join("|")]
        .into_iter()
        .chain(rows)
        .collect::<Vec<_>>()
        .join("/")
}

#[test]
fn cells_are_independent_of_file_format() {
    let expected = "id|text/007|Grüße,  \"Jo\"\nbye /8|";
    let plain = "id,text\n007,\"Grüße,  \"\"Jo\"\"\nbye \"\n8,\n";
    let with = |separator: &str| {
        plain
            .replace(", ", "§")
            .replace(',', separator)
            .replace('§', ", ")
    };
    let utf16: Vec<u8> = format!("\u{feff}{}", with("\t"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let latin: Vec<u8> = plain
        .chars()
        .map(|letter| u8::try_from(letter).expect("Latin-1"))
        .collect();
    let texts = [
        with(";"),
        with("|"),
        format!("sep=^\n{}", with("^")),
        format!("\u{feff}Tickets of May\r\n\r\n{plain},\n\n"),
    ];
    for file in texts.map(String::into_bytes).into_iter().chain([utf16, latin]) {
        for wanted in ["", "Text"] {
            assert_eq!(read("a.csv", file.clone(), wanted), expected);
        }
    }
    let first = r#"{"id": "007", "text": "Grüße,  \"Jo\"\nbye "}"#;
    assert_eq!(read("a.json", format!("[{first},\n{{\"id\": 8}}]"), ""), expected);
    assert_eq!(
        read("a.jsonl", format!("{first}\r\n\r\n{{\"id\": 8}}"), ""),
        expected
    );
}

#[test]
fn the_header_is_found_and_no_row_is_lost() {
    for (file, wanted, expected) in [
        (
            "Order,,Payment,\nnumber,name,net,tax\n1,Jo,2,3",
            "Payment tax",
            "number|name|net|tax/1|Jo|2|3",
        ),
        (
            "ID,From,,To,\n,city,zip,city,zip\n1,A,2,B,3",
            "",
            "ID|From city|From zip|To city|To zip/1|A|2|B|3",
        ),
        (
            ",name,city\n0,Jo,Rome\n1,Al,Oslo",
            "",
            "column 1|name|city/0|Jo|Rome/1|Al|Oslo",
        ),
        (
            "name,,city\nJo,x,Rome\nAl,y,Oslo",
            "name",
            "name|column 2|city/Jo|x|Rome/Al|y|Oslo",
        ),
        ("text\nHello, you\nWell, no", "text", "text/Hello, you/Well, no"),
        (
            "id\ttext\n1\t\"Hi\" she said\n2\t\"open",
            "text",
            "id|text/1|\"Hi\" she said/2|\"open",
        ),
        (
            "name,,text\nAnn,Lee,Thanks\nBob,Ray,I was charged twice",
            "",
            "name|column 2|text/Ann|Lee|Thanks/Bob|Ray|I was charged twice",
        ),
        (
            "name,From,,To,\n,city,land,city,land\nJo,A,B,C,D",
            "name",
            "name|From city|From land|To city|To land/Jo|A|B|C|D",
        ),
        (
            "Account,123\nFrom,2024-01-01\n\nid,text\n1,a\nid,text\n2,b",
            "text",
            "id|text/1|a/2|b",
        ),
        (
            "id,text\r1,\"a|b\rc|d\"\r2,\"e|f\rg|h|i\"",
            "",
            "id|text/1|a|b\rc|d/2|e|f\rg|h|i",
        ),
        ("text\na\n\"\"\nb", "text", "text/a//b"),
        ("a,b,\r1,2,\r3\r", "a", "a|b/1|2/3|"),
        ("a,b\n1,\"x\\\"\",y\"", "a", "a|b/1|x\\\",y"),
    ] {
        assert_eq!(read("a.csv", file, wanted), expected);
    }
}

#[test]
fn ambiguous_file_is_rejected_with_the_cause() {
    for (name, file, wanted, cause) in [
        (
            "a.csv",
            "id,text\n1,a",
            "txet",
            "no column `txet`; its columns are `id`, `text`",
        ),
        (
            "a.csv",
            "id,text\n1,a\n2,b,c\n3,d",
            "text",
            "row 2 (`2`) has 3 cells",
        ),
        (
            "a.csv",
            "id,text\n1,\"a\n2,b\n3,\"c\"",
            "text",
            "line 2 has an unbalanced",
        ),
        ("a.csv", "text,text\na,b", "text", "several columns"),
        ("a.csv", "1,Jo\n2,Al", "", "looks like data"),
        ("a.csv", "", "", "no rows"),
        ("a.csv", "text\nhello, world\nfoo, bar", "", "--header"),
        ("a.tsv", "a\tb\n1\t\"x\" y\n2\t\"c\nd\"", "b", "line 2"),
        ("a.json", "{\"rows\": []}", "", "one JSON object"),
        ("a.jsonl", "{}\n{", "", "line 2"),
        ("a.json", "[{}, 1]", "", "row 2"),
        (
            "a.csv",
            &format!("a\n{}", "x".repeat(1 << 20)),
            "a",
            "row 1 exceeds",
        ),
        ("a.csv", &"a,".repeat(COLUMNS_MAX), "", "columns"),
    ] {
        let error = read(name, file, wanted);
        assert!(error.contains(cause), "{error:.200}");
    }
}

#[test]
fn a_header_repeated_at_the_end_names_no_row() {
    let csv = b"id,text\n1,a\n2,b\nid,text\n".to_vec();
    let table = read_text("a.csv", csv, &TableRequest::default(), &RowFilter::default());
    let warnings = table.expect("a table").header.warnings.concat();
    assert!(!warnings.contains("row 3"), "{warnings}");
}

#[test]
fn each_guess_is_reported_and_can_be_overridden() {
    let read = |request| {
        read_text(
            "a.csv",
            b"Title\nid,prosz\xea\n1,a\n2,b\n3".to_vec(),
            &request,
            &RowFilter::default(),
        )
        .expect("a table")
        .header
    };
    let warnings = read(TableRequest::default()).warnings.concat();
    assert!(
        ["--header", "--encoding", "row 3 has fewer"]
            .iter()
            .all(|part| warnings.contains(part)),
        "{warnings}"
    );
    let header = read(TableRequest {
        header: Some("2".into()),
        encoding: Some("cp1250".into()),
        ..TableRequest::default()
    });
    assert_eq!(
        (header.columns[1].name.as_str(), header.warnings.len()),
        ("proszę", 1)
    );
}

#[test]
fn column_limit_covers_every_row_and_ignores_quoted_separators() {
    let request = TableRequest {
        header: Some("1-2".to_owned()),
        ..TableRequest::default()
    };
    let grouped = read_text(
        "t.csv",
        format!("{}\na,b\n1,2\n", "x".repeat(5000)).into(),
        &request,
        &RowFilter::default(),
    );
    assert!(grouped.is_err_and(|error| error.message.contains("of its header exceeds")));
    assert!(read("t.csv", "x".repeat(3 << 20), "").contains("exceeds 2 MiB"));
    let commas = ",".repeat(COLUMNS_MAX);
    let late = format!("id,text\n{}2,b{commas}\n", "1,a\n".repeat(SAMPLE_ROWS));
    let fields: BTreeMap<_, _> = (0..=COLUMNS_MAX).map(|key| (key, 1)).collect();
    for (name, file) in [
        ("t.csv", format!("text{commas}\na\n")),
        ("t.csv", late),
        ("t.json", serde_json::json!([fields]).to_string()),
    ] {
        assert_eq!(read(name, file, "text"), too_wide_error().message);
    }
    assert_eq!(
        read("t.csv", format!("id,text\n1,\"\"\"{commas}\"\n"), "text"),
        format!("id|text/1|\"{commas}")
    );
}

/// Reads all columns of a CSV file.
fn load(file: &str, header: Option<&str>, skipped: &str) -> TableResult {
    let request = TableRequest {
        header: header.map(str::to_owned),
        shows_all: true,
        ..TableRequest::default()
    };
    let filter = if skipped.is_empty() {
        RowFilter::default()
    } else {
        skipped.parse()?
    };
    read_text("t.csv", file.into(), &request, &filter)
}

#[test]
fn a_doubtful_row_runs_with_a_warning_whose_option_leaves_it_out() {
    for (file, skipped, kept) in [
        ("part,note,mass\nbolt,a,1\nnut,b,2\nTotal,2 parts,3", "3", 2),
        ("part,mass\n,kg\nbolt,1\nnut,2", "1", 2),
        ("part,mass\nbolt,1\nSubtotal,1\nnut,2\nGrand total:,3", "2,4", 2),
        (
            "part,mass\nbolt,1\nnut,2\nSource: stock list,\nAs of May,",
            "3-4",
            2,
        ),
    ] {
        let warnings = load(file, Some("1"), "")
            .expect("a table")
            .header
            .warnings
            .concat();
        assert!(
            warnings.contains(&format!("`--skip-rows {skipped}`")),
            "{warnings}"
        );
        let table = load(file, Some("1"), skipped).expect("a table");
        assert_eq!((table.batches.rows, table.header.warnings), (kept, Vec::new()));
        assert!(table.left_out.concat().contains("excluded row"));
    }
    for file in [
        "film,year\nTotal Recall,1990\nUp,2009",
        "part,mass\nbolt,NA\nnut,2",
        "id,note\n1,\n2,a\n3,",
    ] {
        assert_eq!(load(file, None, "").expect("a table").header.warnings, [""; 0]);
    }
    assert_eq!(
        load("a,b\n1,2\n3,4", None, "last").expect("a table").batches.rows,
        1
    );
    assert!(
        ["3", "0", "2-1", "first"]
            .iter()
            .all(|skipped| load("a,b\n1,2\n3,4", None, skipped).is_err())
    );
}

#[test]
fn a_table_may_have_no_header() {
    let late = format!("{}2,Al,Rome", "1,Jo\n".repeat(SAMPLE_ROWS));
    assert!(load(&late, None, "").is_err_and(|error| error.message.contains("`--header none`")));
    let table = load(&late, Some("none"), "").expect("a table");
    assert_eq!(
        (table.batches.rows, &*table.header.columns[2].name),
        (101, "column 3")
    );
    let warnings = load("ham,see you\nspam,win now\nham,ok", None, "")
        .expect("a table")
        .header
        .warnings;
    assert!(warnings.concat().contains("`--header none`"));
}

#[test]
fn an_unknown_encoding_names_its_option() {
    assert!(read("t.csv", *b"id,Are you a fan?\x8c\xe6\n1,Yes\n", "id").contains("`--encoding"));
}

#[test]
fn pythons_non_finite_numbers_are_read() {
    let file = r#"{"a": NaN, "b": [-Infinity], "c": "\"NaN"}"#;
    assert_eq!(read("t.jsonl", file, ""), "a|b|c/|[-Infinity]|\"NaN");
}

#[test]
fn blank_lines_are_counted() {
    for line_end in ["\n", "\r\n", "\r"] {
        let file = ["text", "a", "", "", "\"b\n\nc\"", "", "d", ""].join(line_end);
        let table = load(&file, Some("1"), "").expect("a table");
        assert_eq!(
            (table.batches.rows, &*table.left_out.concat()),
            (3, "3 empty rows")
        );
    }
}
