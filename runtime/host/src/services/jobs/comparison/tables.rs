//! Compares the inputs and answers of two table jobs row by row. It reads one batch at a time, and retains only a
//! fingerprint of each row.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::comparison::ComparisonAspect;
use anthill_contracts::job::rows::{RowLayout, RowResult};
use anthill_text::humanize::{count, count_with_noun};
use anthill_text::line::shorten;

use super::summary::{ComparisonSummary, DOCUMENTS};
use crate::services::jobs::batches;
use crate::services::jobs::tenant_scope::TenantScope;

/// Maximum number of rows whose differing answers are shown.
const EXAMPLES_MAX: usize = 5;
const LABEL_CHARS_MAX: usize = 40;

/// The table of one job.
struct Table {
    job_id: JobId,
    file: String,
    layout: RowLayout,
}

/// The hashes of a row.
#[derive(Clone, Copy)]
struct Fingerprint {
    /// The hash of the cells that identify the row.
    identity: u64,
    /// The hash of the cells in the columns that both tables have.
    cells: u64,
    answer: u64,
    /// The row's batch, and its index in that batch.
    position: (usize, usize),
}

/// If both jobs have a table, replaces the inputs and the result in their summaries.
pub(super) async fn compare(
    scope: &TenantScope,
    [from, to]: [JobId; 2],
    sheets: &mut [ComparisonSummary; 2],
) -> Result<(), UserError> {
    let (Some(first), Some(second)) = (Table::open(scope, from).await?, Table::open(scope, to).await?) else {
        return Ok(());
    };
    let tables = [first, second];
    let [identifying, common] = shared_columns(&tables);
    let mut rows = [
        tables[0].fingerprints(scope, &identifying, &common).await?,
        tables[1].fingerprints(scope, &identifying, &common).await?,
    ];
    let totals = rows
        .each_ref()
        .map(|rows| count_with_noun(rows.len() as u64, "row"));
    let identities = rows.each_ref().map(|rows| rows.iter().map(|row| row.identity));
    let is_in_order = identities[0].clone().eq(identities[1].clone());
    let mut changed = 0;
    let mut differing = 0;
    let mut examples = BTreeSet::new();
    let mut record = |first: &Fingerprint, second: &Fingerprint| {
        changed += u64::from(first.cells != second.cells);
        if first.answer != second.answer {
            differing += 1;
            examples.insert([first.position, second.position]);
            if examples.len() > EXAMPLES_MAX {
                examples.pop_last();
            }
        }
    };
    // Without a key, several rows may have one identity, so the unchanged rows are paired first.
    remove_pairs(&mut rows, |row| (row.identity, row.cells), &mut record);
    remove_pairs(&mut rows, |row| (row.identity, 0), &mut record);
    let [removed, added] = rows.map(|rows| rows.len() as u64);
    let is_reordered = !is_in_order && removed + added == 0;
    let order = if is_reordered { ", reordered" } else { "" };
    let [gone, new] = [removed, added].map(count);
    let inputs = [
        format!("{gone} removed"),
        format!("{new} added, {} changed{order}", count(changed)),
    ];
    let results = [
        format!("{gone} removed"),
        format!("{new} added, {} with a different answer", count(differing)),
    ];
    for (side, (sheet, table)) in sheets.iter_mut().zip(&tables).enumerate() {
        sheet.retain(|(aspect, part), _| {
            part.as_deref() == Some(DOCUMENTS)
                || !matches!(aspect, ComparisonAspect::Inputs | ComparisonAspect::Result)
        });
        let columns = table
            .layout
            .header
            .columns
            .iter()
            .map(|column| column.name.clone());
        sheet.insert(
            (ComparisonAspect::Inputs, Some("columns".to_owned())),
            columns.collect(),
        );
        if removed + added + changed > 0 || is_reordered {
            let text = format!("{} ({}) of {}", totals[side], inputs[side], table.file);
            sheet.insert((ComparisonAspect::Inputs, None), vec![text]);
        }
        if removed + added + differing > 0 {
            let text = format!("{} ({})", totals[side], results[side]);
            sheet.insert((ComparisonAspect::Result, None), vec![text]);
        }
    }
    add_examples(scope, &tables, examples, sheets).await
}

/// Adds both answers of each pair of rows, under the label that the row has in the first table.
async fn add_examples(
    scope: &TenantScope,
    tables: &[Table; 2],
    examples: BTreeSet<[(usize, usize); 2]>,
    sheets: &mut [ComparisonSummary; 2],
) -> Result<(), UserError> {
    for positions in examples {
        let mut label = None;
        for (side, (batch, index)) in positions.into_iter().enumerate() {
            let batch = batches::results(scope, tables[side].job_id, batch).await?;
            if let Some(row) = batch.rows.get(index) {
                let label = label.get_or_insert_with(|| shorten(&row.label, LABEL_CHARS_MAX));
                sheets[side].insert(
                    (ComparisonAspect::Result, Some(label.clone())),
                    answer(&batch.layout, row),
                );
            }
        }
    }
    Ok(())
}

/// Returns the names of the columns that identify a row, and of all columns that both tables have. A row is identified
/// by a key if both tables have that column, and otherwise by the columns that were shown to an agent.
fn shared_columns(tables: &[Table; 2]) -> [BTreeSet<&str>; 2] {
    let [first, second] = tables.each_ref().map(|table| {
        let columns = table.layout.header.columns.iter();
        columns
            .map(|column| column.name.as_str())
            .collect::<BTreeSet<_>>()
    });
    let common = &first & &second;
    let layouts = tables.iter().map(|table| &table.layout);
    let key = layouts
        .clone()
        .filter_map(RowLayout::key_name)
        .find(|key| common.contains(key));
    let shown = layouts.flat_map(|layout| {
        layout
            .shown
            .iter()
            .map(|(_, column)| layout.header.columns[*column].name.as_str())
    });
    let identifying = match key {
        Some(key) => BTreeSet::from([key]),
        None => shown.filter(|name| common.contains(name)).collect(),
    };
    [identifying, common]
}

/// Pairs the rows that have the same `key`, in their order. Passes each pair to `record`, and removes it from `rows`.
fn remove_pairs(
    rows: &mut [Vec<Fingerprint>; 2],
    key: fn(&Fingerprint) -> (u64, u64),
    record: &mut impl FnMut(&Fingerprint, &Fingerprint),
) {
    for side in &mut *rows {
        side.sort_unstable_by_key(|row| (key(row), row.position));
    }
    let [first, second] = rows;
    let mut others = std::mem::take(second).into_iter().peekable();
    first.retain(|row| {
        second.extend(std::iter::from_fn(|| {
            others.next_if(|other| key(other) < key(row))
        }));
        let partner = others.next_if(|other| key(other) == key(row));
        partner.inspect(|other| record(row, other)).is_none()
    });
    second.extend(others);
}

/// Returns a row's status, followed by its fields in the order of their names.
fn answer(layout: &RowLayout, row: &RowResult) -> Vec<String> {
    let status = if row.is_incomplete() {
        "incomplete"
    } else {
        row.status.as_str()
    };
    let fields = layout
        .fields
        .iter()
        .zip(&row.output)
        .filter(|(_, cell)| !cell.text().is_empty());
    let fields: BTreeSet<String> = fields
        .map(|(field, cell)| format!("{} = {}", field.name(), cell.text()))
        .collect();
    [status.to_owned()].into_iter().chain(fields).collect()
}

fn hash<'a>(texts: impl Iterator<Item = &'a str>) -> u64 {
    let digest = Digest::of_parts(texts.map(str::as_bytes));
    u64::from_le_bytes(std::array::from_fn(|index| digest.as_bytes()[index]))
}

impl Table {
    /// Returns `None` if the job has no table, or runs only one batch of its parent's.
    async fn open(scope: &TenantScope, job_id: JobId) -> Result<Option<Self>, UserError> {
        let spec = scope.authorize(job_id).await?.spec().await?;
        Ok(spec.filter(|_| !job_id.is_child()).and_then(|spec| {
            let path = &spec.rows.as_ref()?.path;
            Some(Self {
                job_id,
                file: path
                    .file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
                layout: spec.table()?.layout.clone(),
            })
        }))
    }

    async fn fingerprints(
        &self,
        scope: &TenantScope,
        identifying: &BTreeSet<&str>,
        common: &BTreeSet<&str>,
    ) -> Result<Vec<Fingerprint>, UserError> {
        let [identifying, common] = [identifying, common].map(|names| {
            let columns = &self.layout.header.columns;
            let positions = names
                .iter()
                .filter_map(|name| columns.iter().position(|column| column.name == *name));
            positions.collect::<Vec<_>>()
        });
        let mut fingerprints = Vec::new();
        let mut next = Some(0);
        while let Some(number) = next {
            let batch = batches::results(scope, self.job_id, number).await?;
            next = batch.next;
            fingerprints.extend(batch.rows.iter().enumerate().map(|(index, row)| Fingerprint {
                identity: hash(identifying.iter().map(|column| row.cells[*column].text().trim())),
                cells: hash(common.iter().map(|column| row.cells[*column].text())),
                answer: hash(answer(&self.layout, row).iter().map(String::as_str)),
                position: (number, index),
            }));
        }
        Ok(fingerprints)
    }
}
