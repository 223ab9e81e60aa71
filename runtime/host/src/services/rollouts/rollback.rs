//! A [`BundleControl`] wrapper whose rollback aborts an active rollout, or withdraws the lessons of the version in use.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::rollouts::{RolloutControl as _, RolloutState};
use anthill_contracts::ports::services::{BundleControl, BundleRow, PortFuture};

use super::control::CallerRollouts;
use super::record::RolloutSubject;

impl CallerRollouts {
    async fn withdraw(&self, subject: &RolloutSubject, version: Digest) -> Result<(), UserError> {
        self.rollouts
            .update_record(subject, None, |record| {
                let is_candidate = record.candidate() == version;
                if let Some(course) = record
                    .course
                    .as_mut()
                    .filter(|course| is_candidate && course.rollout.state == RolloutState::Completed)
                {
                    course.end(
                        RolloutState::Aborted,
                        format!("rolled back by {}", self.caller.name),
                    );
                }
                record.withdraw(version);
                Ok(())
            })
            .await?;
        self.rollouts.deps.cluster.wait_until_applied().await
    }
}

impl BundleControl for CallerRollouts {
    fn list(&self) -> PortFuture<'_, Vec<BundleRow>> {
        self.bundles.list()
    }

    fn show(&self, name: String) -> PortFuture<'_, Bundle> {
        self.bundles.show(name)
    }

    fn push(&self, archive: Vec<u8>) -> PortFuture<'_, BundleRow> {
        self.bundles.push(archive)
    }

    fn promote(&self, name: String, address: Digest) -> PortFuture<'_, BundleRow> {
        self.bundles.promote(name, address)
    }

    fn rollback(&self, name: String) -> PortFuture<'_, BundleRow> {
        Box::pin(async move {
            let tenant = self.caller.acting_tenant();
            let rollouts = &self.rollouts;
            let subject = rollouts.subject(&tenant, &name, self.caller.tenant.is_none());
            rollouts.sync().await?;
            let is_active = rollouts.reconcile(&subject).await?.active().is_some();
            let versions = rollouts
                .deps
                .bundles
                .versions(&tenant, &name)
                .await?
                .filter(|_| subject.tenant.is_some());
            if is_active {
                self.abort(name.clone(), String::new()).await?;
                return Ok(BundleRow {
                    name,
                    version: versions.map(|versions| versions.in_use),
                    is_in_use: true,
                });
            }
            if subject.tenant.is_none() {
                let message = format!(
                    "`{name}` is listed in the configuration and has no active rollout, so there is nothing to roll back"
                );
                return Err(UserError::new(&codes::BUNDLE_NOT_FOUND, message));
            }
            let Some(versions) = versions.filter(|versions| versions.has_earlier) else {
                return self.bundles.rollback(name).await;
            };
            // Withdraw before the rollback, so that a crash cannot leave the lessons in place, and again after it, for
            // jobs submitted in between.
            self.withdraw(&subject, versions.in_use.address).await?;
            let row = self.bundles.rollback(name).await?;
            self.withdraw(&subject, versions.in_use.address).await?;
            Ok(row)
        })
    }

    fn remove(&self, name: String) -> PortFuture<'_, ()> {
        self.bundles.remove(name)
    }
}
