//! The [`RolloutControl`] implementation, through which one caller starts, controls and reads rollouts.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NAME_CHARS_MAX;
use anthill_contracts::ports::colony::{Answer, BundleControl};
use anthill_contracts::ports::identity::{Caller, Role};
use anthill_contracts::ports::rollouts::{
    Rollout, RolloutControl, RolloutRequest, RolloutState, ShadowReport, Tally,
};
use anthill_scheduling::rollout::{Course, stages};
use anthill_text::line::shortened;

use super::record::{Record, Subject};
use super::{Rollouts, lock};

/// Maximum number of characters in the reason for an abort.
const REASON_CHARS_MAX: usize = 500;

/// One caller's handle for rollouts.
pub(crate) struct RolloutDesk {
    pub(super) rollouts: Arc<Rollouts>,
    pub(super) caller: Caller,
    /// The caller's bundles.
    pub(super) bundles: Arc<dyn BundleControl>,
}

impl Rollouts {
    /// Returns a caller's handle for rollouts. It also wraps `bundles`, so that a rollback withdraws the version's
    /// lessons.
    pub(crate) fn of(self: &Arc<Self>, caller: &Caller, bundles: Arc<dyn BundleControl>) -> Arc<RolloutDesk> {
        Arc::new(RolloutDesk {
            rollouts: Arc::clone(self),
            caller: caller.clone(),
            bundles,
        })
    }
}

fn refused(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::ROLLOUT_STATE, message)
}

fn invalid(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

fn active<'a>(record: &'a mut Record, name: &str) -> Result<&'a mut Course, UserError> {
    let course = record.course.as_mut().filter(|course| course.rollout.is_active());
    course.ok_or_else(|| refused(format!("the bundle `{name}` has no active rollout")))
}

impl RolloutDesk {
    /// Resolves a bundle name, if the caller may control that bundle's rollouts.
    fn subject(&self, name: &str) -> Result<Subject, UserError> {
        if name.len() > NAME_CHARS_MAX || name.contains(char::is_control) {
            return Err(UserError::new(
                &codes::BUNDLE_NOT_FOUND,
                format!("no such bundle `{}`", shortened(name, 80)),
            ));
        }
        let subject = self
            .rollouts
            .subject(&self.caller.acting_tenant(), name, self.caller.tenant.is_none());
        if subject.tenant.is_none() && (self.caller.tenant.is_some() || self.caller.role < Role::Operator) {
            let message = format!(
                "`{name}` is listed in the configuration, so its rollouts require an operator of all tenants"
            );
            return Err(UserError::new(&codes::CALLER_REFUSED, message));
        }
        Ok(subject)
    }

    /// Runs a command, and returns the rollout once every node has applied the change.
    pub(super) async fn command(
        &self,
        subject: &Subject,
        command: &str,
        change: impl FnMut(&mut Record) -> Result<(), UserError> + Send,
    ) -> Result<Rollout, UserError> {
        let rollouts = &self.rollouts;
        rollouts.sync().await?;
        rollouts.reconcile(subject).await?;
        rollouts
            .change(subject, Some((&self.caller, command)), change)
            .await?;
        let record = rollouts.reconcile(subject).await?;
        rollouts.parts.cluster.applied_everywhere().await?;
        record
            .course
            .as_ref()
            .map(|course| course.rollout.clone())
            .ok_or_else(|| refused("the rollout is gone"))
    }

    /// Returns the names of the stable version and the candidate, and their addresses if they were pushed.
    async fn versions(
        &self,
        subject: &Subject,
        request: &RolloutRequest,
    ) -> Result<([String; 2], Option<[Digest; 2]>), UserError> {
        let name = &subject.name;
        let asked = request.candidate.as_deref();
        let Some(tenant) = &subject.tenant else {
            let serve = self.rollouts.parts.serve.now();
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
        let versions = self.rollouts.parts.bundles.versions(tenant, name).await?;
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
            return Err(refused(format!(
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

    /// Returns the final state of a configured bundle's rollout after its last stage, once the operator has changed the
    /// configuration.
    fn end_of_listed(&self, rollout: &Rollout) -> Option<(RolloutState, &'static str)> {
        let serve = self.rollouts.parts.serve.now();
        let path = |name: &str| serve.bundles.get(name).map(|entry| &entry.resolved);
        match path(&rollout.candidate) {
            _ if rollout.tenant.is_some() => None,
            None => Some((RolloutState::Superseded, "the candidate is no longer listed")),
            candidate => (candidate == path(&rollout.bundle))
                .then_some((RolloutState::Completed, "the candidate is in use")),
        }
    }
}

impl RolloutControl for RolloutDesk {
    fn list(&self) -> Answer<'_, Vec<Rollout>> {
        Box::pin(async move {
            self.rollouts.sync().await?;
            let is_visible = |subject: &&Subject| {
                subject
                    .tenant
                    .as_ref()
                    .map_or(self.caller.tenant.is_none(), |tenant| self.caller.sees(tenant))
            };
            let subjects: Vec<Subject> = lock(&self.rollouts.records)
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

    fn start(&self, bundle: String, request: RolloutRequest) -> Answer<'_, Rollout> {
        Box::pin(async move {
            let subject = self.subject(&bundle)?;
            let stages = stages(&request).map_err(invalid)?;
            let ([stable, candidate], addresses) = self.versions(&subject, &request).await?;
            let shown = self.bundles.show(candidate.clone()).await?;
            let parts = &self.rollouts.parts;
            if request.shadow_percent.is_some() {
                parts.node.check_draft(&shown)?;
            }
            // A stable version that no longer loads has no baseline, but can be replaced.
            let own_name = self
                .bundles
                .show(stable.clone())
                .await
                .map(|bundle| bundle.name.clone())
                .unwrap_or_default();
            let course = Course::new(Rollout {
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
                of_stable: Tally::default(),
                of_candidate: Tally::default(),
                evidence: Vec::new(),
                by: self.caller.name.clone(),
                started_at: parts.clock.now(),
                wait: request.wait,
                awaited_jobs: 0,
                of_earlier: self.rollouts.earlier_jobs(&request.tenants, &own_name).await?,
            });
            self.command(&subject, "bundle rollout start", |record| {
                if let Some(other) = record.active() {
                    return Err(refused(format!(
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

    fn advance(&self, bundle: String) -> Answer<'_, Rollout> {
        Box::pin(async move {
            self.command(&self.subject(&bundle)?, "bundle rollout advance", |record| {
                let course = active(record, &bundle)?;
                if !course.rollout.is_at_end() {
                    course.advance();
                } else if let Some((state, why)) = self.end_of_listed(&course.rollout) {
                    course.end(state, why.to_owned());
                } else {
                    return Err(refused(course.rollout.standing()));
                }
                Ok(())
            })
            .await
        })
    }

    fn abort(&self, bundle: String, because: String) -> Answer<'_, Rollout> {
        Box::pin(async move {
            let reason = if because.is_empty() {
                because
            } else {
                format!(": {}", shortened(&because, REASON_CHARS_MAX))
            };
            self.command(&self.subject(&bundle)?, "bundle rollout abort", |record| {
                if record.is_due() {
                    return Err(refused(
                        "the candidate is being promoted: use `anthill bundle rollback`",
                    ));
                }
                active(record, &bundle)?.end(
                    RolloutState::Aborted,
                    format!("aborted by {}{reason}", self.caller.name),
                );
                Ok(())
            })
            .await
        })
    }

    fn shadow_report(&self, bundle: String) -> Answer<'_, ShadowReport> {
        Box::pin(async move {
            let (_, record) = self.rollouts.load(&self.subject(&bundle)?.row()).await?;
            if record.course.is_none() {
                return Err(refused(format!("the bundle `{bundle}` has had no rollout")));
            }
            Ok(self.rollouts.report(&record).await?)
        })
    }
}
