//! Queries of the read models. Each query also checks for unprojected frames that it must reflect, and waits for their
//! projection first.

use std::collections::BTreeMap;
use std::ops::Range;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::calls::{CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::store::{
    ArtifactRow, JobFilter, JobRow, JobStatus, Memo, ModelCosts, OpenJobs, ReadModels, StepRow, StoreError,
    TaskRow,
};
use anthill_store::listing::{add_open_calls, calls_max, jobs_max};
use serde::de::DeserializeOwned;

use super::PgStore;
use crate::columns::{self, bigint, job_id_param, job_ids, read_u64, single_row};
use crate::parameter::Parameter;

/// Maximum number of times that a read requests the projection of the same frames before it fails.
const PROJECTIONS_MAX: usize = 5;

/// The jobs whose projections must be current for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FreshnessScope {
    /// The job `$1`.
    Job,
    /// The jobs of the tenant `$1`, or all if it is NULL.
    Tenant,
    /// The jobs other than `$1` that have finished work under the key `$2`.
    Memo,
    /// The jobs that no node owns. Without an owner, they might otherwise never be projected.
    Orphans,
}

impl FreshnessScope {
    /// Returns the query that selects the jobs in this scope that have unprojected frames.
    const fn lagging_jobs_sql(self) -> &'static str {
        match self {
            Self::Job => "SELECT job_id FROM anthill.unprojected WHERE job_id = $1",
            Self::Tenant => {
                "SELECT job_id FROM anthill.unprojected u
                 WHERE (SELECT tenant = $1 FROM anthill.jobs j WHERE j.job_id = u.job_id) IS NOT false"
            }
            Self::Memo => "SELECT job_id FROM anthill.unprojected_memos WHERE key = $2 AND job_id <> $1",
            Self::Orphans => {
                "SELECT job_id FROM anthill.unprojected u
                 WHERE (SELECT owner FROM anthill.jobs j WHERE j.job_id = u.job_id) IS NULL"
            }
        }
    }
}

impl PgStore {
    /// Runs a query whose only column is JSON, after the jobs in `scope` have been projected.
    async fn read<T: DeserializeOwned>(
        &self,
        scope: FreshnessScope,
        sql: &str,
        parameters: &[&dyn Parameter],
    ) -> Result<Vec<T>, StoreError> {
        let lagging = scope.lagging_jobs_sql();
        let checked = format!(
            "SELECT jobs, CASE WHEN jobs = '{{}}' THEN ARRAY({sql}) END,
                 ARRAY(SELECT coalesce((SELECT stored FROM anthill.cursors(ARRAY[id])), 0) FROM unnest(jobs) id)
             FROM (SELECT ARRAY({lagging}) AS jobs OFFSET 0) lagging"
        );
        let rows = self.db.query(&checked, parameters).await?;
        if let Some(contents) = single_row(&rows).get::<_, Option<Vec<&str>>>(1) {
            return contents.into_iter().map(parse).collect();
        }
        let mut wanted: BTreeMap<JobId, i64> = job_ids(single_row(&rows), 0)?
            .into_iter()
            .zip(single_row(&rows).get::<_, Vec<i64>>(2))
            .collect();
        // A projection is committed without a disk sync, so a database crash can undo it before it is read.
        let [ids, seqs] = [1, 2].map(|number| parameters.len() + number);
        let confirmed = format!(
            "SELECT CASE WHEN NOT EXISTS (
                 SELECT FROM unnest(${ids}, ${seqs}) wanted (job, seq) JOIN anthill.cursors(${ids}) USING (job)
                 WHERE projected < seq AND projected < stored) THEN ARRAY({sql}) END"
        );
        for _ in 0..PROJECTIONS_MAX {
            for (job_id, error) in self.project(wanted.keys().copied().collect()).await? {
                // One damaged journal must not hide the others. A journal in a newer format is valid, and must not be
                // silently omitted.
                let is_newer = matches!(error, StoreError::TooNew { .. });
                if scope == FreshnessScope::Job || (scope == FreshnessScope::Tenant && is_newer) {
                    return Err(error);
                }
                wanted.remove(&job_id);
            }
            let (ids, seqs): (Vec<_>, Vec<_>) = wanted
                .iter()
                .map(|(job_id, seq)| (job_id_param(job_id), *seq))
                .unzip();
            let rows = self
                .db
                .query(&confirmed, &[parameters, &[&ids, &seqs]].concat())
                .await?;
            if let Some(contents) = single_row(&rows).get::<_, Option<Vec<&str>>>(0) {
                return contents.into_iter().map(parse).collect();
            }
        }
        Err(StoreError::Unavailable {
            detail: "it keeps losing the updates of its views".to_owned(),
        })
    }

    /// Returns the spending of one tenant, or of each.
    async fn spending_totals(
        &self,
        tenant: Option<&TenantId>,
        since: Timestamp,
    ) -> Result<BTreeMap<TenantId, ModelCosts>, StoreError> {
        let sum = |index| format!("least(sum(costs[{index}]), {})", u64::MAX);
        let [known, unknown] = [[1, 2, 3], [4, 5, 6]].map(|indexes| indexes.map(sum).join(", "));
        let sql = format!(
                "SELECT json_build_array(tenant, ARRAY[[{known}], [{unknown}]])::text FROM anthill.spending_totals
                 WHERE ($1 IS NULL OR tenant = $1) AND hour >= $2 GROUP BY tenant"
            );
        let rows: Vec<(TenantId, [[u64; 3]; 2])> = self
            .read(
                FreshnessScope::Tenant,
                &sql,
                &[&tenant.map(TenantId::as_str), &bigint(since.0)],
            )
            .await?;
        let amount = |[tokens_in, tokens_out, usd_micro]: [u64; 3]| Amount {
            tokens_in,
            tokens_out,
            usd_micro,
            ..Amount::ZERO
        };
        let spent = rows.into_iter().map(|(tenant, sums)| {
            let [known, unknown] = sums.map(amount);
            (tenant, ModelCosts { known, unknown })
        });
        Ok(spent.filter(|(_, costs)| !costs.is_zero()).collect())
    }

    async fn read_details<T: DeserializeOwned>(
        &self,
        job_id: JobId,
        kind: &str,
        at: Range<u64>,
    ) -> Result<Vec<T>, StoreError> {
        let sql = "SELECT content FROM anthill.details
                   WHERE job_id = $1 AND kind = $2 AND position >= $3 AND position < $4 ORDER BY position";
        self.read(
            FreshnessScope::Job,
            sql,
            &[&job_id_param(&job_id), &kind, &bigint(at.start), &bigint(at.end)],
        )
        .await
    }
}

impl ReadModels for PgStore {
    fn memo(&self, asker: JobId, tenant: TenantId, memo_key: Digest) -> StoreFuture<'_, Option<Memo>> {
        Box::pin(async move {
            let sql = "SELECT content FROM anthill.memos WHERE key = $2 AND tenant = $3
                       ORDER BY at DESC, job_id DESC, task_id DESC LIMIT 1";
            let mut found = self
                .read(
                    FreshnessScope::Memo,
                    sql,
                    &[&job_id_param(&asker), &memo_key.to_string(), &tenant.as_str()],
                )
                .await?;
            Ok(found.pop().map(|(job_id, task_id, output, cost, score)| Memo {
                job_id,
                task_id,
                output,
                cost,
                score,
            }))
        })
    }

    fn jobs(&self, filter: JobFilter) -> StoreFuture<'_, Vec<JobRow>> {
        Box::pin(async move {
            // The server plans each statement for its parameters, so the conditions on NULL cost nothing.
            let sql = "SELECT summary FROM anthill.journals
                       WHERE summary IS NOT NULL AND ($1 IS NULL OR tenant = $1) AND ($2 IS NULL OR status = $2)
                           AND ($3 IS NULL OR job_id < $3) AND ($5::text IS NULL OR strpos(summary, $5) > 0)
                           AND (NOT $6 OR substr(job_id, 7, 4) <> 'call')
                       ORDER BY job_id DESC LIMIT $4";
            let tenant = filter.tenant.as_ref().map(TenantId::as_str);
            let status = filter.state.map(JobStatus::as_str);
            let before = filter.before.as_ref().map(job_id_param);
            self.read(
                FreshnessScope::Tenant,
                sql,
                &[
                    &tenant,
                    &status,
                    &before,
                    &bigint(jobs_max(&filter)),
                    &filter.row_text(),
                    &filter.skips_calls,
                ],
            )
            .await
        })
    }

    fn job(&self, job_id: JobId) -> StoreFuture<'_, Option<JobRow>> {
        let sql = "SELECT summary FROM anthill.journals WHERE job_id = $1 AND summary IS NOT NULL";
        Box::pin(async move {
            Ok(self
                .read(FreshnessScope::Job, sql, &[&job_id_param(&job_id)])
                .await?
                .pop())
        })
    }

    fn plan(&self, job_id: JobId) -> StoreFuture<'_, Plan> {
        Box::pin(async move {
            Ok(self
                .read_details(job_id, "plan", 0..1)
                .await?
                .pop()
                .unwrap_or_default())
        })
    }

    fn tasks_at(&self, job_id: JobId, positions: Range<u64>) -> StoreFuture<'_, Vec<TaskRow>> {
        Box::pin(self.read_details(job_id, "task", positions))
    }

    fn steps_at(&self, job_id: JobId, positions: Range<u64>) -> StoreFuture<'_, Vec<StepRow>> {
        Box::pin(self.read_details(job_id, "step", positions))
    }

    fn artifacts_at(&self, job_id: JobId, positions: Range<u64>) -> StoreFuture<'_, Vec<ArtifactRow>> {
        Box::pin(async move {
            let sql = "SELECT format('[%s,[%s]]', a.content, (
                           SELECT string_agg(r.content, ',' ORDER BY r.number) FROM anthill.details r
                           WHERE r.job_id = $1 AND r.kind = 'review' AND r.position = a.position))
                       FROM anthill.details a
                       WHERE a.job_id = $1 AND a.kind = 'artifact' AND a.position >= $2 AND a.position < $3
                       ORDER BY a.position";
            let start = bigint(positions.start);
            let end = bigint(positions.end);
            let rows = self
                .read(FreshnessScope::Job, sql, &[&job_id_param(&job_id), &start, &end])
                .await?;
            Ok(rows
                .into_iter()
                .map(|(row, reviews)| ArtifactRow { reviews, ..row })
                .collect())
        })
    }

    fn calls(&self, filter: CallFilter) -> StoreFuture<'_, Vec<CallRow>> {
        Box::pin(async move {
            let prefix = filter.id_prefix.as_deref();
            if prefix.is_some_and(|prefix| prefix.contains('\0')) {
                return Ok(Vec::new());
            }
            let sql = "SELECT content FROM anthill.calls
                       WHERE ($2 IS NULL OR tenant = $2) AND ($3 IS NULL OR job_id = $3) AND ($4 IS NULL OR state = $4)
                           AND ($5 IS NULL OR starts_with(call_id, $5) OR starts_with(approval_id, $5))
                           AND ($6 IS NULL OR (job_id, position) > ($6, $7))
                       ORDER BY job_id, position LIMIT $8";
            let tenant = filter.tenant.as_ref().map(TenantId::as_str);
            let job = filter.job_id.as_ref().map(job_id_param);
            let (scope, subject): (_, &dyn Parameter) = match job {
                Some(_) => (FreshnessScope::Job, &job),
                None => (FreshnessScope::Tenant, &tenant),
            };
            let after = filter
                .after
                .as_ref()
                .map(|after| (job_id_param(&after.job_id), bigint(after.position)));
            let state = filter.state.map(CallState::as_str);
            let after = after.unzip();
            let limit = bigint(calls_max(&filter));
            self.read(
                scope,
                sql,
                &[
                    subject, &tenant, &job, &state, &prefix, &after.0, &after.1, &limit,
                ],
            )
            .await
        })
    }

    fn open_calls(&self) -> StoreFuture<'_, BTreeMap<TenantId, OpenCallCounts>> {
        Box::pin(async move {
            let sql =
                "SELECT json_build_array(tenant, state, count(*), min(updated_at))::text FROM anthill.calls
                       WHERE state = ANY ($1) GROUP BY tenant, state";
            let states = CallState::ALL.into_iter().filter(|state| state.needs_person());
            let states: Vec<_> = states.map(CallState::as_str).collect();
            let mut open = BTreeMap::new();
            for (tenant, state, count, since) in self.read(FreshnessScope::Orphans, sql, &[&states]).await? {
                add_open_calls(open.entry(tenant).or_default(), state, count, Timestamp(since));
            }
            Ok(open)
        })
    }

    fn spent(&self, since: Timestamp) -> StoreFuture<'_, BTreeMap<TenantId, ModelCosts>> {
        Box::pin(self.spending_totals(None, since))
    }

    fn spent_by(&self, tenant: TenantId, since: Timestamp) -> StoreFuture<'_, ModelCosts> {
        Box::pin(async move {
            Ok(self
                .spending_totals(Some(&tenant), since)
                .await?
                .remove(&tenant)
                .unwrap_or_default())
        })
    }

    fn open_jobs(&self) -> StoreFuture<'_, OpenJobs> {
        let sql =
            "SELECT json_build_array(json_build_array(tenant, reason), count(*))::text FROM anthill.journals
                   WHERE status IN ('running', 'paused') AND substr(job_id, 7, 4) NOT IN ('chld', 'call') GROUP BY tenant, reason";
        Box::pin(async move {
            Ok(self
                .read(FreshnessScope::Orphans, sql, &[])
                .await?
                .into_iter()
                .collect())
        })
    }

    fn total_size(&self, tenant: TenantId) -> StoreFuture<'_, (u64, u64)> {
        Box::pin(async move {
            let sql = "SELECT sum(bytes)::bigint, count(*) FROM anthill.journals WHERE tenant = $1";
            let rows = self.db.query(sql, &[&tenant.as_str()]).await?;
            let row = single_row(&rows);
            Ok((read_u64(row, 0), read_u64(row, 1)))
        })
    }

    fn sizes(&self, tenant: TenantId) -> StoreFuture<'_, BTreeMap<JobId, u64>> {
        Box::pin(async move {
            let sql = "SELECT job_id, bytes FROM anthill.journals WHERE tenant = $1";
            let rows = self.db.query(sql, &[&tenant.as_str()]).await?;
            let size = |row| Ok((columns::job_id(row, 0)?, read_u64(row, 1)));
            rows.iter().map(size).collect()
        })
    }
}

fn parse<T: DeserializeOwned>(content: &str) -> Result<T, StoreError> {
    serde_json::from_str(content).map_err(|error| StoreError::Corrupt {
        detail: format!("a row of the read models does not decode: {error}"),
    })
}
