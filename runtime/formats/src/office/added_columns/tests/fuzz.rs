//! Fuzz test: a damaged sheet gets all its answers or an error.

use anthill_kit::mutation::mutated;

use super::{SHEET, SheetCell, open, try_add, workbook};

const SHEETS: [&str; 2] = [
    r#"<worksheet><dimension ref="A2:C4"/><cols><col min="2" max="6" hidden="1"/></cols><sheetData><row r="2" spans="1:2"><c r="A2" s="1"><v>1</v></c></row>
    <row r="3" hidden="1"><c r="B3" t="inlineStr"><is><t>a</t></is></c><c r="C3" s="2"/></row><row r="4"/></sheetData><autoFilter ref="A2:B4"/></worksheet>"#,
    r#"<x:worksheet xmlns:x="urn:x"><x:sheetData><x:row/><x:row><x:c><x:v>1</x:v></x:c></x:row><x:row><x:c></x:c></x:row><x:row/></x:sheetData></x:worksheet>"#,
];

#[test]
fn sheets() {
    let file = workbook().and_then(|mut workbook| workbook.save_to_buffer());
    let file = file.expect("a workbook");
    bolero::check!().for_each(|bytes: &[u8]| {
        let sheet = mutated(&SHEETS, bytes);
        let damaged = open(&file).copy_with(&[(SHEET.to_owned(), sheet.clone())].into());
        let answers = ["first", "second"];
        if let Some(after) = try_add(&damaged.expect("a copy"), answers.map(SheetCell::Text)) {
            let written = open(&after).read_xml(SHEET).expect("a sheet");
            for answer in answers {
                assert_eq!(written.matches(answer).count(), 1, "{sheet} becomes {written}");
            }
        }
    });
}
