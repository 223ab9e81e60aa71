//! The cells of a workbook keep their digits.

use rust_xlsxwriter::{Format, Workbook, XlsxError};

use super::*;

#[test]
fn numbers_are_formatted_unrounded_and_merged_cells_repeat() -> Result<(), XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    let cases = [
        (123.0, "00000", "00123"),
        (12_345.0, "000\\-000", "012-345"),
        (0.125, "0.00", "0.125"),
        (1.255, "0%", "125.5%"),
        (19.999, "$0.00", "$19.999"),
        (1234.0, "[<=99999]00000;00000-0000", "01234"),
        (1_234_567_890_123_456.0, "General", "1234567890123456"),
        (45_000.0, "dd.mm.yy", "2023-03-15"),
    ];
    sheet.merge_range(0, 0, 7, 0, " a\n b", &Format::new())?;
    for (row, (number, format, _)) in (0..).zip(cases) {
        sheet.write_number_with_format(row, 1, number, &Format::new().set_num_format(format))?;
    }
    workbook
        .add_worksheet()
        .set_hidden(true)
        .write_string(0, 0, "hidden")?;
    let text = read_cells("", &workbook.save_to_buffer()?)
        .expect("it is read")
        .text;
    let rows: Vec<Vec<TableCell>> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("cells"))
        .collect();
    let expected = cases.map(|(number, format, text)| {
        vec![
            TableCell::Text(" a\n b".into()),
            TableCell::Number {
                text: text.into(),
                number: number.to_string(),
                format: format.into(),
            },
        ]
    });
    assert_eq!(rows, expected);
    Ok(())
}

#[test]
fn an_uncalculated_formula_has_no_value() -> Result<(), XlsxError> {
    let mut workbook = Workbook::new();
    workbook.add_worksheet().write_formula(0, 0, "=1+1")?;
    assert_eq!(
        read_cells("", &workbook.save_to_buffer()?)
            .expect("it is read")
            .text,
        "[null]\n"
    );
    Ok(())
}
