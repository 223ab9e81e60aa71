//! The [`RolloutControl`] implementation, through which one caller starts, controls and reads rollouts.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NAME_CHARS_MAX;
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::rollouts::{
    Rollout, RolloutControl, RolloutRequest, RolloutState, RolloutTally, ShadowReport,
};
use anthill_contracts::ports::services::{BundleControl, PortFuture};
use anthill_scheduling::rollout::{RolloutMachine, validate_stages};
use anthill_text::line::shorten;

use super::record::{RolloutRecord, RolloutSubject};
use super::{Rollouts, lock};

/// Maximum number of characters in the reason for an abort.
const REASON_CHARS_MAX: usize = 500;

/// One caller's handle for rollouts.
pub struct CallerRollouts {
    pub(super) rollouts: Arc<Rollouts>,
    pub(super) caller: Caller,
    pub(super) bundles: Arc<dyn BundleControl>,
}

impl Rollouts {
    /// Returns a caller's handle for rollouts. The handle also wraps `bundles`, so that rolling back a bundle withdraws the
    /// lessons learned from the rolled-back version.
    pub fn for_caller(
        self: &Arc<Self>,
        caller: &Caller,
        bundles: Arc<dyn BundleControl>,
    ) -> Arc<CallerRollouts> {
        Arc::new(CallerRollouts {
            rollouts: Arc::clone(self),
            caller: caller.clone(),
            bundles,
        })
    }
}

fn state_error(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::ROLLOUT_STATE, message)
}

fn invalid(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

fn require_active<'a>(
    record: &'a mut RolloutRecord,
    name: &str,
) -> Result<&'a mut RolloutMachine, UserError> {
    let course = record.course.as_mut().filter(|course| course.rollout.is_active());
    course.ok_or_else(|| state_error(format!("the bundle `{name}` has no active rollout")))
}

impl CallerRollouts {
    /// Resolves a bundle name, if the caller may control that bundle's rollouts.
    fn subject(&self, name: &str) -> Result<RolloutSubject, UserError> {
        if name.len() > NAME_CHARS_MAX || name.contains(char::is_control) {
            return Err(UserError::new(
                &codes::BUNDLE_NOT_FOUND,
                format!("no such bundle `{}`", shorten(name, 80)),
            ));
        }
        let subject = self
            .rollouts
            .subject(&self.caller.acting_tenant(), name, self.caller.tenant.is_none());
        if subject.tenant.is_none()
            && (self.caller.tenant.is_some() || self.caller.role < CallerRole::Operator)
        {
            let message = format!(
                "`{name}` is listed in the configuration, so its rollouts require an operator of all tenants"
            );
            return Err(UserError::new(&codes::CALLER_REFUSED, message));
        }
        Ok(subject)
    }

    /// Runs a command, and returns the rollout once every node has applied the change.
    pub(super) async fn run_command(
        &self,
        subject: &RolloutSubject,
        command: &str,
        change: impl FnMut(&mut RolloutRecord) -> Result<(), UserError> + Send,
    ) -> Result<Rollout, UserError> {
        let rollouts = &self.rollouts;
        rollouts.sync().await?;
        rollouts.reconcile(subject).await?;
        rollouts
            .update_record(subject, Some((&self.caller, command)), change)
            .await?;
        let record = rollouts.reconcile(subject).await?;
        rollouts.deps.cluster.wait_until_applied().await?;
        record
            .course
            .as_ref()
            .map(|course| course.rollout.clone())
            .ok_or_else(|| state_error("the rollout is gone"))
    }

    /// Returns the names of the stable version and the candidate, and their addresses if they were pushed.
    async fn versions(
        &self,
        subject: &RolloutSubject,
        request: &RolloutRequest,
    ) -> Result<([String; 2], Option<[Digest; 2]>), UserError> {
        let name = &subject.name;
        let asked = request.candidate.as_deref();
        let Some(tenant) = &subject.tenant else {
            let serve = self.rollouts.deps.serve.now();
            let candidate =
                asked.filter(|candidate| candidate != name && serve.bundles.contains_key(*candidate));
            let remedy = || {
                let others: Vec<&str> = serve
                    .bundles
                    .keys()
                    .map(String::as_str)
                    .filter(|other| other != name)
                    .collect();
                let message = format!(
                    "the candidate for `{name}` must be another entry of `serve.bundles`, which has: [{}]",
                    others.join(", ")
                );
                UserError::new(&codes::BUNDLE_NOT_FOUND, message)
            };
            let candidate = candidate.ok_or_else(remedy)?;
            for entry in [name, candidate] {
                let is_left_out = |tenant: &&_| {
                    serve
                        .bundles
                        .get(entry)
                        .is_some_and(|entry| !entry.is_for(tenant))
                };
                if let Some(tenant) = request.tenants.iter().find(is_left_out) {
                    return Err(invalid(format!(
                        "tenant `{tenant}` cannot come first, because `serve.bundles.{entry}.tenants` does not list it"
                    )));
                }
            }
            return Ok(([name.clone(), candidate.to_owned()], None));
        };
        if !request.tenants.is_empty() {
            return Err(invalid(
                "a pushed bundle belongs to one tenant, so no tenants can come first: use steps",
            ));
        }
        let missing = |what: String| UserError::new(&codes::BUNDLE_NOT_FOUND, what);
        let versions = self.rollouts.deps.bundles.versions(tenant, name).await?;
        let versions =
            versions.ok_or_else(|| missing(format!("tenant `{tenant}` has no bundle `{name}`")))?;
        let is_meant = |number: u64, address: Digest| {
            asked.is_none_or(|asked| {
                [number.to_string(), subject.label(number), address.to_string()]
                    .iter()
                    .any(|known| known == asked)
            })
        };
        let candidate = versions
            .all
            .iter()
            .rev()
            .find(|version| is_meant(version.number, version.address));
        let candidate =
            candidate.ok_or_else(|| missing(format!("no such version of the bundle `{name}`")))?;
        if *candidate == versions.in_use {
            return Err(state_error(format!(
                "version {} of `{name}` is already in use: push a new one first",
                candidate.number
            )));
        }
        let both = [versions.in_use, *candidate];
        Ok((
            both.map(|version| subject.label(version.number)),
            Some(both.map(|version| version.address)),
        ))
    }

    /// Returns the final state of a configured bundle's rollout that has passed its last stage. Returns `None` until the
    /// operator has promoted or removed the candidate in the configuration.
    fn final_state_from_config(&self, rollout: &Rollout) -> Option<(RolloutState, &'static str)> {
        let serve = self.rollouts.deps.serve.now();
        let path = |name: &str| serve.bundles.get(name).map(|entry| &entry.resolved);
        match path(&rollout.candidate) {
            _ if rollout.tenant.is_some() => None,
            None => Some((RolloutState::Superseded, "the candidate is no longer listed")),
            candidate => (candidate == path(&rollout.bundle))
                .then_some((RolloutState::Completed, "the candidate is in use")),
        }
    }
}

impl RolloutControl for CallerRollouts {
    fn list(&self) -> PortFuture<'_, Vec<Rollout>> {
        Box::pin(async move {
            self.rollouts.sync().await?;
            let is_visible = |subject: &&RolloutSubject| {
                subject
                    .tenant
                    .as_ref()
                    .map_or(self.caller.tenant.is_none(), |tenant| self.caller.sees(tenant))
            };
            let subjects: Vec<RolloutSubject> = lock(&self.rollouts.records)
                .keys()
                .filter(is_visible)
                .cloned()
                .collect();
            let mut rollouts = Vec::new();
            for subject in subjects {
                rollouts.extend(
                    self.rollouts
                        .reconcile(&subject)
                        .await?
                        .course
                        .as_ref()
                        .map(|course| course.rollout.clone()),
                );
            }
            Ok(rollouts)
        })
    }

    fn start(&self, bundle: String, request: RolloutRequest) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            let subject = self.subject(&bundle)?;
            let stages = validate_stages(&request).map_err(invalid)?;
            let ([stable, candidate], addresses) = self.versions(&subject, &request).await?;
            let shown = self.bundles.show(candidate.clone()).await?;
            let parts = &self.rollouts.deps;
            if request.shadow_percent.is_some() {
                parts.node.check_draft(&shown)?;
            }
            // If the stable version fails to load, there is no baseline, but the version can still be
            // replaced.
            let own_name = self
                .bundles
                .show(stable.clone())
                .await
                .map_or_default(|bundle| bundle.name.clone());
            let course = RolloutMachine::new(Rollout {
                rollout_id: Digest::of(parts.node.new_job_id().as_bytes()),
                bundle: bundle.clone(),
                tenant: subject.tenant.clone(),
                stable,
                candidate,
                state: RolloutState::Active,
                why: String::new(),
                stages,
                stage: 0,
                stage_jobs: 0,
                stage_jobs_needed: request.jobs,
                cost_tolerance_percent: request.cost_tolerance_percent,
                shadow_usd: request.shadow_usd,
                of_stable: RolloutTally::default(),
                of_candidate: RolloutTally::default(),
                evidence: Vec::new(),
                by: self.caller.name.clone(),
                started_at: parts.clock.now(),
                wait: request.wait,
                awaited_jobs: 0,
                of_earlier: self
                    .rollouts
                    .tally_earlier_jobs(&request.tenants, &own_name)
                    .await?,
            });
            self.run_command(&subject, "bundle rollout start", |record| {
                if let Some(other) = record.active() {
                    return Err(state_error(format!(
                        "`{bundle}` has a rollout to `{}` that is still active: abort it first",
                        other.rollout.candidate
                    )));
                }
                record.course = Some(course.clone());
                record.addresses = addresses;
                record.samples = Vec::new();
                Ok(())
            })
            .await
        })
    }

    fn advance(&self, bundle: String) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            self.run_command(&self.subject(&bundle)?, "bundle rollout advance", |record| {
                let course = require_active(record, &bundle)?;
                if !course.rollout.is_at_end() {
                    course.advance();
                } else if let Some((state, why)) = self.final_state_from_config(&course.rollout) {
                    course.end(state, why.to_owned());
                } else {
                    return Err(state_error(course.rollout.status_message()));
                }
                Ok(())
            })
            .await
        })
    }

    fn abort(&self, bundle: String, because: String) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            let reason = if because.is_empty() {
                because
            } else {
                format!(": {}", shorten(&because, REASON_CHARS_MAX))
            };
            self.run_command(&self.subject(&bundle)?, "bundle rollout abort", |record| {
                if record.is_ready_to_promote() {
                    return Err(state_error(
                        "the candidate is being promoted: use `anthill bundle rollback`",
                    ));
                }
                require_active(record, &bundle)?.end(
                    RolloutState::Aborted,
                    format!("aborted by {}{reason}", self.caller.name),
                );
                Ok(())
            })
            .await
        })
    }

    fn shadow_report(&self, bundle: String) -> PortFuture<'_, ShadowReport> {
        Box::pin(async move {
            let (_, record) = self.rollouts.load(&self.subject(&bundle)?.row_name()).await?;
            if record.course.is_none() {
                return Err(state_error(format!("the bundle `{bundle}` has had no rollout")));
            }
            Ok(self.rollouts.report(&record).await?)
        })
    }
}
