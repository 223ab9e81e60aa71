//! Tests of workbooks.

use super::{compound, package, read, relationships, zipped};

/// Styles 1 to 3 are a date, a percentage and bold.
const STYLES: &str = r#"<styleSheet><fonts><font><sz val="9"/></font><font><b/></font></fonts><cellXfs><xf numFmtId="0" fontId="0"/>
    <xf numFmtId="14" fontId="0"/><xf numFmtId="9" fontId="0"/><xf numFmtId="0" fontId="1"/></cellXfs></styleSheet>"#;

/// Returns a workbook with the sheets `One` and `Two`.
pub(crate) fn xlsx(sheets: [&str; 2]) -> Vec<u8> {
    let [one, two] = sheets.map(|content| format!("<worksheet>{content}</worksheet>"));
    package(&[
        (
            "xl/workbook.xml",
            r#"<workbook><sheets><sheet name="One" r:id="r0"/><sheet name="Two" state="hidden" r:id="r1"/></sheets></workbook>"#,
        ),
        (
            "xl/_rels/workbook.xml.rels",
            &relationships(&[
                ("worksheet", "worksheets/1.xml"),
                ("worksheet", "worksheets/2.xml"),
                ("styles", "styles.xml"),
            ]),
        ),
        ("xl/styles.xml", STYLES),
        ("xl/worksheets/1.xml", &one),
        ("xl/worksheets/2.xml", &two),
    ])
}

/// Returns the cells of lines with commas. A cell that starts with `*` is bold.
pub(crate) fn grid(lines: &str) -> String {
    let mut cells = Vec::new();
    for (line, row) in lines.split('\n').zip(1..) {
        for (text, column) in line.split(',').zip('A'..) {
            let (style, text) = text.strip_prefix('*').map_or((0, text), |text| (3, text));
            cells.push(format!(
                r#"<c r="{column}{row}" s="{style}" t="inlineStr"><is><t>{text}</t></is></c>"#
            ));
        }
    }
    format!("<sheetData><row>{}</row></sheetData>", cells.concat())
}

#[track_caller]
fn check(sheet: &str, expected: &str) {
    let text = read("book.xlsx", &xlsx([sheet, "<sheetData/>"]));
    assert_eq!(text, Ok(format!("<sheet One># One\n\n{expected}")));
}

#[test]
fn values_look_as_in_the_spreadsheet() {
    let sheet = r#"<sheetData><row r="2"><c r="B2" s="1"><v>46023</v></c><c s="2"><v>0.15</v></c><c t="b"><v>1</v></c>
        <c><f>6*7</f><v>42</v></c><c t="e"><v>#N/A</v></c><c t="str"><v>two&#10;lines</v></c></row></sheetData>"#;
    check(
        sheet,
        "<One R2C2>| 2026-01-01 | 15% | TRUE | 42 | #N/A | two lines |",
    );
}

#[test]
fn titles_gaps_and_notes_leave_rows_under_their_header() {
    check(
        &grid("Suppliers\nAs of:,May\n\n,Name,,Days\n\n,Ada,,30\n\n,Bo,,45\n,Cy\n\nAll net."),
        "<One R1C1>Suppliers\n\n<One R2C1>| As of: | May |\n\n<One R4C2>| Name |  | Days |\n<One R6C2>| Ada |  | 30 |\n\
         <One R8C2>| Bo |  | 45 |\n| Cy |\n\n<One R11C1>All net.",
    );
    check(&grid(",Days\nAda,30"), "<One R1C1>|  | Days |\n| Ada | 30 |");
    check(
        &grid("Name,Term\nAda,short\n\nBo,long\nCy,none"),
        "<One R1C1>| Name | Term |\n| Ada | short |\n<One R4C1>| Bo | long |\n| Cy | none |",
    );
}

#[test]
fn banners_and_notes_do_not_create_headers() {
    check(
        &grid("Staff,,,Draft\n\nName,Role,Team,City\nAda,cook,A,Bern"),
        "<One R1C1>| Staff |  |  | Draft |\n\n<One R3C1>| Name | Role | Team | City |\n| Ada | cook | A | Bern |",
    );
    check(
        &grid("Site,2025\nHeath,4\nMoor,none,closed\nFen,6"),
        "<One R1C1>| Site | 2025 |\n| Heath | 4 |\n| Moor | none | closed |\n| Fen | 6 |",
    );
}

#[test]
fn a_second_table_gets_its_own_header() {
    check(
        &grid("Name,Days\nAda,30\n\nRooms\nRoom,Seats\nHall,80"),
        "<One R1C1>| Name | Days |\n| Ada | 30 |\n\n<One R4C1>Rooms\n\n<One R5C1>| Room | Seats |\n| Hall | 80 |",
    );
    check(
        &grid("*Name,*Term\nAda,short\n\n*Room,*Floor\nHall,top"),
        "<One R1C1>| Name | Term |\n| Ada | short |\n\n<One R4C1>| Room | Floor |\n| Hall | top |",
    );
}

#[test]
fn merged_cells_are_repeated_and_merged_headers_joined() {
    let merges = r#"<mergeCells><mergeCell ref="A1:A2"/><mergeCell ref="B1:C1"/><mergeCell ref="A3:A1048576"/></mergeCells>"#;
    check(
        &(grid("Room,Rate\n,net,gross\nHall,10,12\n,20,24") + merges),
        "<One R2C1>| Room | Rate net | Rate gross |\n| Hall | 10 | 12 |\n| Hall | 20 | 24 |",
    );
}

#[test]
fn the_last_cell_of_a_hidden_sheet_costs_one_line() {
    let far = r#"<sheetData><row><c r="A1"><v>1</v></c><c r="XFD1048576"><v>2</v></c></row></sheetData>"#;
    let text = read("book", &xlsx(["<sheetData/>", far]));
    assert_eq!(
        text.as_deref(),
        Ok("<sheet Two># Two\n\n<Two R1C1>1\n\n<Two R1048576C16384>2")
    );
}

#[test]
fn ods_is_read() {
    let content = r#"<office:document-content><office:body><office:spreadsheet><table:table table:name="One"><table:table-row>
        <table:table-cell/><table:table-cell office:value-type="float" office:value="7.5"/></table:table-row>
        <table:table-row table:number-rows-repeated="2"><table:table-cell table:number-columns-repeated="2" office:value-type="percentage" office:value="0.075"/>
        <table:table-cell office:value-type="currency" office:currency="EUR" office:value="1250"/></table:table-row></table:table>
        </office:spreadsheet></office:body></office:document-content>"#;
    let bytes = zipped(&[
        ("mimetype", "application/vnd.oasis.opendocument.spreadsheet"),
        ("META-INF/manifest.xml", "<manifest:manifest/>"),
        ("content.xml", &content.replace("\n        ", "")),
    ]);
    assert_eq!(
        read("book", &bytes).as_deref(),
        Ok(
            "<sheet One># One\n\n<One R1C2>7.5\n\n<One R2C1>| 7.5% | 7.5% | 1,250.00 EUR |\n| 7.5% | 7.5% | 1,250.00 EUR |"
        )
    );
}

#[test]
fn xls_is_read() {
    let record =
        |kind: u16, data: &[u8]| [&kind.to_le_bytes(), &data.len().to_le_bytes()[..2], data].concat();
    let start = |kind: u8| record(0x809, &[[0, 6, kind, 0].as_slice(), &[0; 12]].concat());
    let number = record(
        0x203,
        &[[2, 0, 1, 0, 0, 0].as_slice(), &7.5_f64.to_le_bytes()].concat(),
    );
    // The whole numbers 3 and 2 in C3 and D3, with styles 1 and 2.
    let several = record(0xBD, &[2, 0, 2, 0, 1, 0, 14, 0, 0, 0, 2, 0, 10, 0, 0, 0, 3, 0]);
    let styles = [0, 9, 164].map(|format| record(0xE0, &[0, 0, format, 0]));
    let format = record(0x41E, b"\xA4\0\x04\0\x000 \\m");
    // The sheet's records start at byte 76.
    let sheet = record(0x85, b"\x4C\0\0\0\0\0\x03\0One");
    let stream = [
        start(5),
        format,
        styles.concat(),
        sheet,
        record(0xA, &[]),
        start(0x10),
        number,
        several,
        record(0xA, &[]),
    ]
    .concat();
    let text = read("book.xls", &compound("Workbook", &stream));
    assert_eq!(
        text.as_deref(),
        Ok("<sheet One># One\n\n<One R3C2>| 7.5 | 300% | 2 m |")
    );
}
