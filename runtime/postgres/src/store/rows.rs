//! The rows that folds have changed, as the parameters of one statement.

use std::collections::BTreeMap;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::store::{ModelCosts, StoreError};
use anthill_store::fold::{JobFold, MemoEntry, ProjectionDelta};
use serde::Serialize;

use crate::Database;
use crate::columns::{bigint, job_id_param, job_ids, single_row};

/// The parameters of `anthill.project`.
#[derive(Debug, Default)]
pub(super) struct ProjectionChanges {
    ids: Vec<JobId>,
    cursors: (Vec<i64>, Vec<i64>, Vec<Vec<u8>>),
    /// One array for each of the columns tenant, status, reason and row.
    summaries: [Vec<Option<String>>; 4],
    row_ids: Vec<JobId>,
    positions: (Vec<&'static str>, Vec<i64>, Vec<i64>),
    keys: Vec<Option<String>>,
    contents: Vec<String>,
    /// Approximate size of the statement.
    pub(super) bytes: usize,
}

impl ProjectionChanges {
    /// Adds a job whose rows are already current, so that it is no longer listed as unprojected.
    pub(super) fn add_up_to_date(&mut self, job_id: JobId) {
        self.add(job_id, 0, &JobFold::new(job_id), &ProjectionDelta::default());
    }

    /// Adds the changes of the frames after `from_seq`. A job must be added at most once.
    pub(super) fn add(&mut self, job_id: JobId, from_seq: u64, fold: &JobFold, delta: &ProjectionDelta) {
        self.ids.push(job_id);
        self.cursors.extend([(
            bigint(from_seq),
            bigint(fold.seq()),
            fold.head().as_bytes().to_vec(),
        )]);
        let summary = fold.job_row().map(|job| {
            let reason = job.reason.map(|reason| reason.to_string());
            [
                Some(job.tenant.to_string()),
                Some(job.status.as_str().to_owned()),
                reason,
                Some(json(&job)),
            ]
        });
        for (column, value) in self.summaries.iter_mut().zip(summary.unwrap_or_default()) {
            self.bytes += value.as_ref().map_or(0, String::len);
            column.push(value);
        }
        if delta.has_new_plan {
            self.push("plan", 0, 0, None, json(&fold.plan()));
        }
        for position in &delta.tasks {
            self.push("task", *position as u64, 0, None, json(&fold.task_row(*position)));
        }
        for (position, step) in &delta.steps {
            self.push("step", *position, 0, None, json(step));
        }
        for (position, artifact) in &delta.artifacts {
            self.push("artifact", *position, 0, None, json(artifact));
        }
        for entry in &delta.reviews {
            self.push("review", entry.artifact, entry.number, None, json(&entry.review));
        }
        self.add_indexed(fold, delta);
        self.row_ids.resize(self.contents.len(), job_id);
    }

    /// Adds the rows that are looked up across jobs.
    fn add_indexed(&mut self, fold: &JobFold, delta: &ProjectionDelta) {
        for call in delta.calls.iter().filter_map(|position| fold.call_row(*position)) {
            let approval_id = call.approval.as_ref().map(|approval| approval.approval_id);
            let keys = (
                &call.tenant,
                call.state.as_str(),
                call.updated_at.0,
                call.call_id,
                approval_id,
            );
            self.push("call", call.position, 0, Some(json(&keys)), json(&call));
        }
        let latest: BTreeMap<_, _> = delta
            .memos
            .iter()
            .map(|entry| (entry.memo.task_id, entry))
            .collect();
        for (
            task_id,
            MemoEntry {
                tenant,
                key,
                at,
                memo,
            },
        ) in latest
        {
            let content = json(&(memo.job_id, task_id, memo.output, memo.cost, memo.score));
            self.push("memo", at.0, 0, Some(json(&(task_id, tenant, key))), content);
        }
        if let Some(tenant) = fold.tenant() {
            for hour in &delta.hours {
                let costs = costs_array(fold.costs(hour..=hour));
                self.push("spending", hour.0, 0, Some(json(&[tenant])), costs);
            }
        }
    }

    fn push(
        &mut self,
        kind: &'static str,
        position: u64,
        number: u64,
        keys: Option<String>,
        content: String,
    ) {
        self.positions.extend([(kind, bigint(position), bigint(number))]);
        self.bytes += content.len();
        self.keys.push(keys);
        self.contents.push(content);
    }

    /// Stores the changes, and returns the jobs whose folds do not match the database.
    pub(super) async fn store(self, db: &Database) -> Result<Vec<JobId>, StoreError> {
        if self.ids.is_empty() {
            return Ok(Vec::new());
        }
        let [ids, row_ids] =
            [&self.ids, &self.row_ids].map(|ids| ids.iter().map(job_id_param).collect::<Vec<_>>());
        let [tenants, statuses, reasons, summaries] = &self.summaries;
        let cursors = &self.cursors;
        let sql = "SELECT anthill.project($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)";
        #[rustfmt::skip]
        let rows = db.query(sql, &[
            &ids, &cursors.0, &cursors.1, &cursors.2, tenants, statuses, reasons, summaries,
            &row_ids, &self.positions.0, &self.positions.1, &self.positions.2, &self.keys, &self.contents,
        ]).await?;
        job_ids(single_row(&rows), 0)
    }
}

/// Formats costs as the array in `anthill.spending`.
pub(super) fn costs_array(costs: ModelCosts) -> String {
    let [known, unknown] = [costs.known, costs.unknown]
        .map(|amount| format!("{},{},{}", amount.tokens_in, amount.tokens_out, amount.usd_micro));
    format!("{{{known},{unknown}}}")
}

fn json(row: &impl Serialize) -> String {
    serde_json::to_string(row).expect("rows have only string keys")
}
