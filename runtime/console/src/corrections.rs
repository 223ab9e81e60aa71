//! Corrections of a table's answers, recorded as `anthill job correct` records them.
//!
//! A verdict replaces the earlier one, so one form has all fields of a row and starts from its earlier correction.

use std::collections::BTreeSet;
use std::fmt;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::rows::{BatchResults, RowResult};
use anthill_contracts::job::task::TaskStatus;
use maud::{Html, html};
use serde_json::{Value, json};

use crate::api::Api;
use crate::site::{FormFields, invalid_request};
use crate::visit::Visit;
use crate::widgets::{badge, select};

/// The position of a row, written as `BATCH-INDEX`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowPosition {
    pub(crate) batch: usize,
    pub(crate) index: usize,
}

impl RowPosition {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (batch, index) = text.split_once('-')?;
        Some(Self {
            batch: batch.parse().ok()?,
            index: index.parse().ok()?,
        })
    }

    pub(crate) async fn read_batch(self, api: &Api, job_id: &str) -> Result<BatchResults, UserError> {
        api.get(
            &format!("jobs/{job_id}/rows"),
            &[("batch", &self.batch.to_string())],
        )
        .await
    }
}

impl fmt::Display for RowPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.batch, self.index)
    }
}

/// Returns a value that shows a field's type: the row's own, or another row's if it has none.
fn sample(batch: &BatchResults, row: &RowResult, field: usize) -> Value {
    let mut values = [row]
        .into_iter()
        .chain(&batch.rows)
        .map(|row| row.output[field].value());
    values.find(|value| !value.is_null()).unwrap_or_default()
}

/// Returns the allowed values of a field, or nothing if they are not listed.
fn choices<'a>(batch: &'a BatchResults, row: &RowResult, field: usize) -> Vec<&'a str> {
    let listed = &batch.layout.fields[field].choices;
    if listed.is_empty() && sample(batch, row, field).is_boolean() {
        return vec!["true", "false"];
    }
    listed.iter().map(String::as_str).collect()
}

/// Renders the form for the row that the query names.
pub(crate) async fn form(
    visit: &Visit,
    job_id: JobId,
    batch: &BatchResults,
    row: &RowResult,
) -> Result<Html, UserError> {
    let earlier = earlier_correction(&visit.api, row).await?;
    let fields = html! {
        input type="hidden" name="row" value=(visit.query.get("row"));
        @for (index, (field, cell)) in batch.layout.fields.iter().zip(&row.output).enumerate() {
            @let name = format!("field{index}");
            @let value = earlier["fields"][field.name()].as_str().unwrap_or(cell.text());
            @let choices = choices(batch, row, index);
            @if !choices.is_empty() {
                @let unlisted: BTreeSet<_> = [cell.text(), value].into_iter().filter(|text| !choices.contains(text)).collect();
                (select(field.name(), &name, value, unlisted.into_iter().chain(choices).map(|choice| (choice, choice))))
            } @else if sample(batch, row, index).is_number() {
                label { (field.name()) input type="number" step="any" name=(name) value=(value); }
            } @else {
                label { (field.name()) textarea name=(name) rows="2" { (value) } }
            }
        }
        @if let Some(answer) = earlier["answer"].as_str() { p.muted { "Saving replaces the earlier answer: " (answer) } }
        p.muted { "The next run has your answer. This job's table keeps the agent's." }
        div.answers {
            button.primary { "Save the correction" }
            a.button href={ (visit.link_with_query(&visit.path, &[("row", "")])) "#" (visit.query.get("row")) } { "Close" }
            @if earlier["answer"].is_string() { (badge("corrected")) }
        }
    };
    Ok(visit.form(&format!("jobs/{job_id}/correct"), fields))
}

/// Returns the `answer` that a person gave for a row, and the `fields` that it sets.
async fn earlier_correction(api: &Api, row: &RowResult) -> Result<Value, UserError> {
    let Some((job_id, task_id)) = row.task else {
        return Ok(Value::Null);
    };
    api.get(&format!("jobs/{job_id}/tasks/{task_id}/correction"), &[])
        .await
}

/// Records the fields that a form has changed. Returns the page to show next, and its notice.
pub(crate) async fn record(
    api: &Api,
    job_id: &str,
    form: &FormFields,
) -> Result<(String, String), UserError> {
    let no_row = || invalid_request("the table has no such row with a task: reload the page");
    let position = RowPosition::parse(form.get("row")).ok_or_else(no_row)?;
    let batch = position.read_batch(api, job_id).await?;
    let row = batch.rows.get(position.index).ok_or_else(no_row)?;
    let (task_job, task_id) = row.task.ok_or_else(no_row)?;
    let mut changes = Vec::new();
    for (index, (field, before)) in batch.layout.fields.iter().zip(&row.output).enumerate() {
        let name = format!("field{index}");
        let text = form.get(&name).replace("\r\n", "\n");
        if form.0.contains_key(&name) && !text.split_whitespace().eq(before.text().split_whitespace()) {
            check(&batch, row, index, &text)?;
            changes.push(format!("{} = {}", field.name(), json!(text)));
        }
    }
    if changes.is_empty() && earlier_correction(api, row).await?["answer"].is_null() {
        return Err(invalid_request(
            "every field has the agent's answer: change at least one",
        ));
    }
    let answer = changes.join(", ");
    let verdict = |task_id| match &*answer {
        "" => json!({ "task_id": task_id, "rating": "good" }),
        _ => json!({ "task_id": task_id, "rating": "bad", "answer": answer }),
    };
    let response = api
        .post(&format!("jobs/{task_job}/verdict"), &verdict(task_id))
        .await?;
    let group = batch.layout.duplicate_group(row);
    let equal = batch.rows.iter().filter(|other| {
        group.is_some() && other.task != row.task && batch.layout.duplicate_group(other) == group
    });
    let equal: BTreeSet<_> = equal.filter_map(|other| other.task).collect();
    for (job_id, task_id) in &equal {
        api.post(&format!("jobs/{job_id}/verdict"), &verdict(*task_id))
            .await?;
    }
    let back = format!("{}#correction", form.get("back"));
    if answer.is_empty() {
        return Ok((back, "The correction was withdrawn.".to_owned()));
    }
    let effect = if response["lessons"][0]["revoked"] == true {
        "Its lesson was revoked or quarantined, so the row will run again."
    } else if row.status == TaskStatus::Succeeded {
        "The next run keeps it if it fits the role's contract."
    } else {
        "The row had failed, so it will run again with this as a lesson."
    };
    let shared = if equal.is_empty() {
        ""
    } else {
        " Rows with the same cells and answer share it."
    };
    Ok((back, format!("Recorded {answer}. {effect}{shared}")))
}

/// Fails if `text` is not of a field's type.
fn check(batch: &BatchResults, row: &RowResult, field: usize, text: &str) -> Result<(), UserError> {
    let choices = choices(batch, row, field);
    let parsed: Value = serde_json::from_str(text).unwrap_or_default();
    let expected = match sample(batch, row, field) {
        _ if choices.contains(&text) => return Ok(()),
        _ if !choices.is_empty() => format!("one of {:.400}", choices.join(", ")),
        Value::Number(_) if !parsed.is_number() => "a number, such as 12 or 0.5".to_owned(),
        Value::Array(_) if !parsed.is_array() => "a JSON list".to_owned(),
        Value::Object(_) if !parsed.is_object() => "a JSON object".to_owned(),
        _ => return Ok(()),
    };
    let name = batch.layout.fields[field].name();
    Err(invalid_request(format!("invalid `{name}`: expected {expected}")))
}
