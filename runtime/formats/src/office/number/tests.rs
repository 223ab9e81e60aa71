//! Tests of number and date formats.

use calamine::ExcelDateTimeType::{DateTime, TimeDelta};

use super::*;

#[test]
fn numbers_look_as_in_the_spreadsheet() {
    let cases = [
        (0.1 + 0.2, "General", "0.3"),
        (4_006_381_333_931.0, "General", "4006381333931"),
        (0.075, "0.0%", "7.5%"),
        (0.125, "0%", "13%"),
        (1.005, "0.00", "1.01"),
        (2.5, "0.##", "2.5"),
        (1250.0, "#,##0.00\\ [$€-407]", "1,250.00 €"),
        (-1250.0, "\"$\"#,##0_);[Red](\"$\"#,##0)", "($1,250)"),
        (-3.0, "0;[Red]0", "-3"),
        (-5.0, "0 [$€-407];[Red]0 [$€-407]", "-5 €"),
        (-5.0, "0 \"(net)\";[Red]0 \"(net)\"", "-5 (net)"),
        (1067.0, "00000", "01067"),
        (12.0, "0 \"days\"", "12 days"),
        (0.5, "# ?/?", "0.5"),
        (1500.0, "0.00E+00", "1500"),
        (1500.0, "#,##0,", "1500"),
    ];
    for (value, code, expected) in cases {
        assert_eq!(apply_format(value, code), expected, "{code}");
    }
}

#[test]
fn dates_are_iso_8601() {
    let cases = [
        (ExcelDateTime::new(46_023.0, DateTime, false), "2026-01-01"),
        (ExcelDateTime::new(44_561.0, DateTime, true), "2026-01-01"),
        (ExcelDateTime::new(46_023.75, DateTime, false), "2026-01-01 18:00"),
        (
            ExcelDateTime::new(0.354_166_666_666_666_6, DateTime, false),
            "08:30",
        ),
        (ExcelDateTime::new(1.5, TimeDelta, false), "36:00:00"),
    ];
    for (value, expected) in cases {
        assert_eq!(format_date(value), expected);
    }
}
