//! A workbook keeps its parts when it gets more columns.

use anthill_contracts::job::table::TableCell;
use rust_xlsxwriter::{Chart, ChartType, Format, Table, TableColumn, Workbook, XlsxError};

use super::*;
use crate::office::{read_cells, split_sheets};

mod fuzz;

const SHEET: &str = "xl/worksheets/sheet1.xml";

fn open(bytes: &[u8]) -> Package<'_> {
    Package::open(bytes, &mut ByteBudget::new(1 << 20)).expect("a container")
}

/// Adds the column `answer` as column C, with cells in rows 3 and 4.
fn add(file: &[u8], cells: [SheetCell; 2]) -> Vec<u8> {
    try_add(file, cells).expect("a workbook")
}

fn try_add(file: &[u8], cells: [SheetCell; 2]) -> Option<Vec<u8>> {
    let mut placement = AnswerPlacement::default();
    placement.sheet = "Sheet1".into();
    placement.header_row = 1;
    placement.column = 2;
    placement.rows = vec![2, 3];
    let mut columns = AddedColumns::new(Blob::new(file.to_vec()), placement, vec!["answer".into()]);
    for cell in cells {
        columns.push([cell].into_iter()).expect("it fits");
    }
    columns.finish().ok()
}

fn last_cells(file: &[u8]) -> Vec<String> {
    let sheets = read_cells("", file).and_then(split_sheets).expect("it is read");
    let rows = sheets[0]
        .1
        .lines()
        .map(|line| serde_json::from_str::<Vec<TableCell>>(line).expect("cells"));
    rows.map(|row| row[2].text().to_owned()).collect()
}

fn workbook() -> Result<Workbook, XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write_row_with_format(1, 0, ["id", "page"], &Format::new().set_bold())?;
    sheet.write_column(2, 0, [1, 2])?;
    sheet.write_url(2, 1, "https://example.com/a")?;
    sheet.write_blank(2, 2, &Format::new().set_italic())?;
    sheet.set_column_range_hidden(1, 5)?;
    let mut chart = Chart::new(ChartType::Bar);
    chart.add_series().set_values("Sheet1!$A$3:$A$4");
    sheet.insert_chart(8, 0, &chart)?;
    Ok(workbook)
}

#[test]
fn only_the_sheet_changes_and_its_filter_covers_the_answers() -> Result<(), XlsxError> {
    let mut workbook = workbook()?;
    workbook.worksheet_from_index(0)?.autofilter(1, 0, 3, 1)?;
    let before = workbook.save_to_buffer()?;
    let text = "=<b> & \"_x0041_\" \u{1}\r\n ";
    let after = add(&before, [SheetCell::Text(text), SheetCell::Number(2.5)]);
    assert_eq!(last_cells(&after), ["answer", text, "2.5"]);
    for name in open(&before)
        .names()
        .iter()
        .filter(|name| ![SHEET, "xl/workbook.xml"].contains(&name.as_str()))
    {
        assert_eq!(open(&before).read(name), open(&after).read(name), "{name}");
    }
    let sheet = open(&after).read_xml(SHEET).expect("a sheet");
    for part in [
        r#"<autoFilter ref="A2:C4""#,
        r#"<hyperlink ref="B3""#,
        r#"<c s="2" r="C2""#,
    ] {
        assert!(sheet.contains(part), "{part} in {sheet}");
    }
    assert_eq!(sheet.matches(r#"r="C3""#).count(), 1);
    assert!(
        sheet.contains(r#"<col min="3" max="3" width="12" customWidth="1"/><col min="4" max="6""#),
        "{sheet}"
    );
    assert_eq!(sheet.matches("hidden").count(), 2);
    assert!(
        open(&after)
            .read_xml("xl/workbook.xml")
            .expect("a part")
            .contains("Sheet1!$A$2:$C$4<")
    );
    Ok(())
}

#[test]
fn a_formatted_table_gets_the_columns() -> Result<(), XlsxError> {
    let mut workbook = workbook()?;
    let columns = ["id", "page"].map(|name| TableColumn::new().set_header(name));
    workbook
        .worksheet_from_index(0)?
        .add_table(1, 0, 3, 1, &Table::new().set_columns(&columns))?;
    let after = add(&workbook.save_to_buffer()?, [SheetCell::Boolean(true); 2]);
    let table = open(&after).read_xml("xl/tables/table1.xml").expect("a table");
    assert_eq!(table.matches(r#"ref="A2:C4""#).count(), 2);
    assert!(table.contains(r#"count="3""#) && table.contains(r#"<tableColumn id="3" name="answer"/>"#));
    Ok(())
}

#[test]
fn a_sheet_may_have_prefixes_and_no_references() -> Result<(), XlsxError> {
    let row = "<x:row><x:c><x:v>1</x:v></x:c><x:c><x:v>2</x:v></x:c><x:c></x:c></x:row>";
    let sheet = format!(
        r#"<x:worksheet xmlns:x="urn:x"><x:sheetData><x:row/>{}</x:sheetData></x:worksheet>"#,
        row.repeat(3)
    );
    let before = open(&workbook()?.save_to_buffer()?)
        .copy_with(&[(SHEET.to_owned(), sheet)].into())
        .expect("a copy");
    let after = add(&before, [SheetCell::Text("a"), SheetCell::Boolean(false)]);
    assert_eq!(last_cells(&after), ["answer", "a", "false"]);
    let sheet = open(&after).read_xml(SHEET).expect("a sheet");
    assert!(sheet.contains("<x:v>0</x:v></x:c></x:row>"), "{sheet}");
    Ok(())
}

#[test]
fn the_two_headers_of_an_entry_may_differ() -> Result<(), XlsxError> {
    let mut file = workbook()?.save_to_buffer()?;
    let headers: Vec<usize> = memchr::memmem::find_iter(&file, b"PK\x03\x04").collect();
    for start in headers {
        // The entry's time.
        file[start + 10] ^= 1;
    }
    assert!(read_cells("", &file).is_ok() && crate::document::extract("a.xlsx", &file).is_ok());
    assert_eq!(
        last_cells(&add(&file, [SheetCell::Text("a"); 2])),
        ["answer", "a", "a"]
    );
    Ok(())
}

#[test]
fn the_range_of_an_array_formula_is_not_free() -> Result<(), XlsxError> {
    let sheet =
        r#"<worksheet><sheetData><row><c><f t="array" ref="A1:D2">1</f></c></row></sheetData></worksheet>"#;
    let file = open(&workbook()?.save_to_buffer()?)
        .copy_with(&[(SHEET.to_owned(), sheet.to_owned())].into())
        .expect("a copy");
    let sheets = read_cells("", &file).and_then(split_sheets).expect("it is read");
    assert_eq!(sheets[0].0.overhangs, [(1, 3)]);
    Ok(())
}
