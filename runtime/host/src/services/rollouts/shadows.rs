//! The shadows of a rollout: their budget, and the report that pairs them with their live jobs.
//!
//! Before a shadow starts, its maximum cost is reserved in the bundle's rollout row. The actual cost replaces that amount
//! when the next shadow is reserved. The budget is therefore enforced across nodes and crashes.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Usd;
use anthill_contracts::job::provenance::copy_job_name;
use anthill_contracts::job::spec::{JobSpec, WorkSpec};
use anthill_contracts::ports::rollouts::{RolloutTally, ShadowPair, ShadowReport, ShadowSide};
use anthill_contracts::ports::store::{JobRow, JobStatus, StoreError};
use anthill_text::line::shorten;

use super::outcomes::has_outcome;
use super::record::{RolloutRecord, ShadowSample};
use super::{Rollouts, VersionAssignment};
use crate::services::effects;

/// Maximum number of shadows of one rollout.
const SAMPLES_MAX: usize = 200;
/// Maximum number of concurrent shadows. Each may spend the budget divided by this number.
const CONCURRENT_MAX: u64 = 4;
/// The age in milliseconds after which a shadow without a journal is assumed lost with its node.
const LOST_MS: u64 = 600_000;
/// Maximum number of a job's writes in a report.
const EFFECTS_MAX: usize = 20;
/// Maximum number of characters of one such write.
const EFFECT_CHARS_MAX: usize = 300;
/// Maximum size in bytes of the reason for a rejection; all samples must fit in one row.
const PROBLEM_BYTES_MAX: usize = 80;

impl Rollouts {
    /// Whether a job's bundle is being shadowed.
    pub(in crate::services) fn may_shadow(&self, spec: &JobSpec) -> bool {
        let is_open = |record: &RolloutRecord| {
            record.samples.len() < SAMPLES_MAX
                && record
                    .active()
                    .is_some_and(|course| course.rollout.is_shadowing())
        };
        self.subject_for_spec(spec)
            .is_some_and(|subject| is_open(&self.cached_record(&subject)))
    }

    /// Reserves budget for a shadow of a live job, and returns its spec and version. Returns `None` if the job is not
    /// sampled or a limit is reached.
    pub(in crate::services) async fn reserve_shadow(
        &self,
        live: JobId,
        mut spec: JobSpec,
    ) -> Result<Option<(JobSpec, VersionAssignment)>, UserError> {
        let Some(subject) = self.subject_for_spec(&spec) else {
            return Ok(None);
        };
        let known = self.cached_record(&subject);
        let is_drawn = |record: &RolloutRecord| {
            record.active().is_some_and(|course| {
                course.should_shadow(live)
                    && self.has_candidate(&subject, &course.rollout.candidate, &spec.tenant)
            })
        };
        if !is_drawn(&known) {
            return Ok(None);
        }
        let mut costs = Vec::new();
        let lost_before = JobId::new(self.deps.clock.now().0.saturating_sub(LOST_MS), 0);
        for sample in known.samples.iter().filter(|sample| !sample.has_ended) {
            match self.deps.store.job(sample.live.shadow()).await? {
                Some(job) if job.status.is_terminal() => costs.push((sample.live, job.spent.usd_micro)),
                None if sample.live < lost_before => costs.push((sample.live, 0)),
                _ => {}
            }
        }
        let mut reserved = None;
        let record = self
            .update_record(&subject, None, |record| {
                for sample in &mut record.samples {
                    if let Some((_, cost)) = costs.iter().find(|(live, _)| *live == sample.live) {
                        sample.usd_micro = *cost;
                        sample.has_ended = true;
                    }
                }
                reserved = next_shadow_allowance(record, spec.budget.usd).filter(|_| is_drawn(record));
                record.samples.extend(reserved.map(|usd_micro| ShadowSample {
                    live,
                    usd_micro,
                    has_ended: false,
                    problem: None,
                }));
                Ok(())
            })
            .await?;
        let Some((usd_micro, course)) = reserved.zip(record.active()) else {
            return Ok(None);
        };
        spec.name = copy_job_name("shadow", &spec.name);
        spec.draft = true;
        spec.trace = None;
        spec.budget.usd = Some(Usd(usd_micro));
        spec.work.cache = None;
        spec.work.priority = WorkSpec::PRIORITY_MAX;
        Ok(Some((
            spec,
            record.assignment(&subject, course.rollout.candidate.clone(), record.candidate()),
        )))
    }

    /// Frees the reservation of a shadow that did not start. `problem` is set if the candidate rejected the job.
    pub(in crate::services) async fn release_shadow(
        &self,
        live: JobId,
        spec: &JobSpec,
        problem: Option<&UserError>,
    ) -> Result<(), UserError> {
        let Some(subject) = self.subject_for_spec(spec) else {
            return Ok(());
        };
        let problem = problem.map(|problem| {
            let text = format!("{}: {}", problem.code.id, problem.message);
            shorten(
                &text[..text.floor_char_boundary(PROBLEM_BYTES_MAX)],
                PROBLEM_BYTES_MAX,
            )
        });
        self.update_record(&subject, None, |record| {
            record.samples.retain(|sample| sample.live != live);
            record.samples.extend(problem.iter().map(|problem| ShadowSample {
                live,
                usd_micro: 0,
                has_ended: true,
                problem: Some(problem.clone()),
            }));
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Pairs a record's shadows with their live jobs, omitting pairs with a removed job.
    pub(super) async fn report(&self, record: &RolloutRecord) -> Result<ShadowReport, StoreError> {
        let mut report = ShadowReport::default();
        let store = &self.deps.store;
        for sample in &record.samples {
            let Some(live) = store.job(sample.live).await? else {
                continue;
            };
            let shadow = store.job(sample.live.shadow()).await?;
            if shadow.is_none() && sample.problem.is_none() {
                continue;
            }
            if !has_outcome(&live) || shadow.as_ref().is_some_and(|shadow| !shadow.status.is_terminal()) {
                report.open += 1;
                continue;
            }
            let (of_live, made) = self.report_side(&live).await?;
            let (of_shadow, drafted) = if let Some(shadow) = &shadow {
                self.report_side(shadow).await?
            } else {
                let tally = RolloutTally {
                    jobs: 1,
                    failures: 1,
                    ..RolloutTally::default()
                };
                (
                    ShadowSide {
                        job_id: sample.live.shadow(),
                        status: JobStatus::Failed,
                        tally,
                        effects: Vec::new(),
                    },
                    Vec::new(),
                )
            };
            (report.live, report.shadow) = (
                report.live.plus(of_live.tally),
                report.shadow.plus(of_shadow.tally),
            );
            report.pairs.push(ShadowPair {
                live: of_live,
                shadow: of_shadow,
                problem: sample.problem.clone(),
                is_same_result: live.output == shadow.and_then(|shadow| shadow.output),
                is_same_effects: made == drafted,
            });
        }
        Ok(report)
    }

    /// Summarizes one job of a live/shadow pair for the report. Also returns all of the job's writes as (tool, arguments),
    /// because the summary truncates them.
    async fn report_side(&self, job: &JobRow) -> Result<(ShadowSide, Vec<(String, String)>), StoreError> {
        let all = effects::describe_writes(&*self.deps.store, job.job_id).await?;
        let effects = all
            .iter()
            .take(EFFECTS_MAX)
            .map(|(tool, arguments)| shorten(&format!("{tool} {arguments}"), EFFECT_CHARS_MAX))
            .collect();
        Ok((
            ShadowSide {
                job_id: job.job_id,
                status: job.status,
                tally: self.tally(job).await?,
                effects,
            },
            all,
        ))
    }
}

/// Returns the cost limit of the next shadow, or `None` if no more may start. The limit is never reduced to fit the
/// remaining budget, because the shadow would then fail where the live job does not.
fn next_shadow_allowance(record: &RolloutRecord, limit: Option<Usd>) -> Option<u64> {
    let budget = record.active()?.rollout.shadow_usd.0;
    let allowance = limit
        .map_or(u64::MAX, |limit| limit.0)
        .min(budget.div_ceil(CONCURRENT_MAX));
    let running = record.samples.iter().filter(|sample| !sample.has_ended).count() as u64;
    let spent: u64 = record.samples.iter().map(|sample| sample.usd_micro).sum();
    (record.samples.len() < SAMPLES_MAX && running < CONCURRENT_MAX && spent + allowance <= budget)
        .then_some(allowance)
}
