//! Warnings about rows that may not be data, and about headers that may not mean what they seem to.

use std::collections::BTreeMap;
use std::fmt;

use anthill_contracts::job::table::{TableCell, TableHeader, TableRequest};
use anthill_text::humanize::count_with_noun;

use crate::parse::header::is_number;

/// Labels of a line of totals, in lower case.
const TOTALS: [&str; 20] = [
    "total",
    "totals",
    "subtotal",
    "sum",
    "average",
    "summe",
    "gesamt",
    "insgesamt",
    "zwischensumme",
    "somme",
    "totale",
    "totaal",
    "suma",
    "razem",
    "итого",
    "всего",
    "合计",
    "总计",
    "合計",
    "합계",
];

/// Texts that stand for a missing number, in lower case.
const MISSING: [&str; 9] = ["", "-", "--", "?", "na", "n/a", "nan", "none", "null"];

/// Maximum number of rows that a warning lists.
const LISTED_MAX: usize = 10;

/// Maximum length of a unit, in characters.
const UNIT_CHARS_MAX: usize = 16;

/// A row of a table.
#[derive(Clone, Copy)]
pub(super) struct RowName {
    pub(super) number: u64,
    /// Its index in a workbook's sheet.
    pub(super) in_sheet: Option<u32>,
}

impl fmt::Display for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "row {}", self.number)?;
        self.in_sheet.map_or(Ok(()), |index| {
            write!(f, " (row {} of the sheet)", u64::from(index) + 1)
        })
    }
}

/// Collects the warnings about a table's rows.
#[derive(Default)]
pub(super) struct RowDoubts {
    /// The first row of each kind of doubt.
    first: BTreeMap<&'static str, RowName>,
    starts_with_units: bool,
    totals: Vec<RowName>,
    hidden: u64,
    /// The first and last of the rows that have only a note, and the number of such rows.
    notes: Option<(RowName, u64, u64)>,
    widest: usize,
    rows: u64,
    last: u64,
}

impl RowDoubts {
    /// Starts with the first rows below the header.
    pub(super) fn new(sample: &[Vec<TableCell>]) -> Self {
        Self {
            starts_with_units: starts_with_units(sample),
            ..Self::default()
        }
    }

    pub(super) fn note(&mut self, doubt: &'static str, row: RowName) {
        self.first.entry(doubt).or_insert(row);
    }

    /// Checks a row of a table that uses `width` columns so far.
    pub(super) fn check(&mut self, row: RowName, cells: &[TableCell], width: usize, is_hidden: bool) {
        if cells.len() < width {
            self.note(
                "has fewer cells than the header, perhaps because of a line break outside quotes",
                row,
            );
        }
        if cells.contains(&TableCell::Missing) {
            self.note("has a formula without a value in a column that the role does not read; saving the file in a spreadsheet calculates it", row);
        }
        if row.number == 1 && self.starts_with_units {
            self.note(
                "looks like a line of units; to leave it out, add `--skip-rows 1`",
                row,
            );
        }
        let values: Vec<&str> = cells
            .iter()
            .map(|cell| cell.text().trim())
            .filter(|text| !text.is_empty())
            .collect();
        if is_total(&values) && self.totals.len() < LISTED_MAX {
            self.totals.push(row);
        } else if matches!(values[..], [only] if !is_number(only)) {
            let (first, _, count) = self.notes.unwrap_or((row, 0, 0));
            self.notes = Some((first, row.number, count + 1));
        }
        self.hidden += u64::from(is_hidden);
        self.widest = self.widest.max(values.len());
        self.rows += 1;
        self.last = row.number;
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        let mut warnings: Vec<_> = self
            .first
            .iter()
            .map(|(doubt, row)| format!("{row} {doubt}"))
            .collect();
        if let Some(first) = self.totals.first() {
            let all: Vec<_> = self.totals.iter().map(|row| row.number.to_string()).collect();
            warnings.push(format!(
                "{first} looks like a line of totals; to leave out such rows, add `--skip-rows {}`",
                all.join(",")
            ));
        }
        if let Some((first, last, count)) = self.notes
            && last == self.last
            && last - first.number + 1 == count
            && self.widest > 1
            && 2 * count <= self.rows
        {
            let rows = if count == 1 {
                last.to_string()
            } else {
                format!("{}-{last}", first.number)
            };
            warnings.push(format!(
                "{first} may start a footer; to leave that out, add `--skip-rows {rows}`"
            ));
        }
        if self.hidden > 0 {
            warnings.push(format!(
                "the job includes {}; to leave out such rows, add `--skip-rows hidden`",
                count_with_noun(self.hidden, "hidden or filtered row")
            ));
        }
        warnings
    }
}

/// Whether a row starts with a label such as `Total` or `North total`, and has a number.
fn is_total(values: &[&str]) -> bool {
    let label = values.iter().find(|text| !is_number(text)).unwrap_or(&"");
    let label = label.trim_end_matches([':', ' ']).to_lowercase();
    values.iter().any(|text| is_number(text))
        && (TOTALS.contains(&&*label) || label.ends_with(" total") && label.split(' ').count() <= 3)
}

fn text(row: &[TableCell], column: usize) -> &str {
    row.get(column).map_or("", |cell| cell.text().trim())
}

/// Whether the first row has short texts, one of them above a column of numbers, and no number of its own.
fn starts_with_units(sample: &[Vec<TableCell>]) -> bool {
    let [first, rest @ ..] = sample else { return false };
    let is_missing = |text: &str| MISSING.contains(&&*text.to_lowercase());
    let is_unit = |column: usize| {
        let mut below = rest
            .iter()
            .map(|row| text(row, column))
            .filter(|text| !is_missing(text))
            .peekable();
        !is_missing(text(first, column)) && below.peek().is_some() && below.all(is_number)
    };
    first
        .iter()
        .all(|cell| !is_number(cell.text()) && cell.text().chars().count() <= UNIT_CHARS_MAX)
        && (0..first.len()).any(is_unit)
}

/// Returns the warnings about a header. `wanted` has the positions of the requested columns.
pub(super) fn about_header(
    header: &TableHeader,
    request: &TableRequest,
    wanted: &[usize],
    sample: &[Vec<TableCell>],
) -> Vec<String> {
    let mut warnings = Vec::new();
    for (column, pair) in header.columns.windows(2).enumerate() {
        let is_split = wanted.contains(&column)
            && !wanted.contains(&(column + 1))
            && !pair[0].heading.is_empty()
            && pair[1].heading.is_empty();
        if let Some(row) = sample
            .iter()
            .find(|row| is_split && !request.shows_all && !text(row, column + 1).is_empty())
        {
            warnings.push(format!(
                "the header `{:.40}` is merged or has an unnamed column after it, so it gives `{:.40}` but not `{:.40}`; for that, write `{{{{ {} }}}}` in the role",
                pair[0].name, text(row, column), text(row, column + 1), pair[1].name
            ));
        }
    }
    let is_repeated = |(column, name): &(usize, &str)| {
        !name.is_empty()
            && sample.iter().any(|row| {
                text(row, *column) == *name
                    && (0..row.len()).any(|other| {
                        header
                            .columns
                            .get(other)
                            .is_some_and(|own| own.heading != text(row, other))
                    })
            })
    };
    let mut names = header
        .columns
        .iter()
        .map(|column| column.heading.as_str())
        .enumerate();
    if let Some((_, name)) = names
        .find(is_repeated)
        .filter(|_| request.shows_all && request.header.is_none())
    {
        warnings.push(format!(
            "the header's `{name:.40}` also occurs as a value; if the first row is data, set `--header none`"
        ));
    }
    warnings
}
