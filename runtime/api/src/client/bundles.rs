//! The client's implementation of the bundle and rollout ports.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::rollouts::{Rollout, RolloutControl, RolloutRequest, ShadowReport};
use anthill_contracts::ports::services::{BundleControl, BundleRow, PortFuture};
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use super::transport::DaemonTransport;
use crate::wire::{Abort, Promotion, TAR};

/// The bundles that a key can access.
pub(super) struct BundlesClient(pub(super) DaemonTransport);

impl BundleControl for BundlesClient {
    fn list(&self) -> PortFuture<'_, Vec<BundleRow>> {
        Box::pin(self.0.fetch_all::<BundleRow>("/v1/bundles"))
    }

    fn show(&self, name: String) -> PortFuture<'_, Bundle> {
        Box::pin(async move {
            let request = self.0.request(Method::GET, &bundle_path(&name)?);
            self.0.fetch_json::<Bundle>(request).await
        })
    }

    fn push(&self, archive: Vec<u8>) -> PortFuture<'_, BundleRow> {
        let request = self.0.request(Method::POST, "/v1/bundles");
        let request = request.header(CONTENT_TYPE, TAR).body(archive);
        Box::pin(self.0.fetch_json::<BundleRow>(request))
    }

    fn promote(&self, name: String, address: Digest) -> PortFuture<'_, BundleRow> {
        Box::pin(async move {
            let request = self.0.post(
                &format!("{}/promote", bundle_path(&name)?),
                &Promotion { address },
            )?;
            self.0.fetch_json::<BundleRow>(request).await
        })
    }

    fn rollback(&self, name: String) -> PortFuture<'_, BundleRow> {
        Box::pin(async move {
            let request = self
                .0
                .request(Method::POST, &format!("{}/rollback", bundle_path(&name)?));
            self.0.fetch_json::<BundleRow>(request).await
        })
    }

    fn remove(&self, name: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let request = self.0.request(Method::DELETE, &bundle_path(&name)?);
            self.0.fetch_json::<()>(request).await
        })
    }
}

impl RolloutControl for BundlesClient {
    fn list(&self) -> PortFuture<'_, Vec<Rollout>> {
        Box::pin(self.0.fetch_all::<Rollout>("/v1/rollouts"))
    }

    fn start(&self, bundle: String, request: RolloutRequest) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            self.0
                .fetch_json(
                    self.0
                        .post(&format!("{}/rollout", bundle_path(&bundle)?), &request)?,
                )
                .await
        })
    }

    fn advance(&self, bundle: String) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            self.0
                .fetch_json(self.0.request(
                    Method::POST,
                    &format!("{}/rollout/advance", bundle_path(&bundle)?),
                ))
                .await
        })
    }

    fn abort(&self, bundle: String, because: String) -> PortFuture<'_, Rollout> {
        Box::pin(async move {
            self.0
                .fetch_json(self.0.post(
                    &format!("{}/rollout/abort", bundle_path(&bundle)?),
                    &Abort { because },
                )?)
                .await
        })
    }

    fn shadow_report(&self, bundle: String) -> PortFuture<'_, ShadowReport> {
        Box::pin(async move {
            self.0
                .fetch_json(
                    self.0
                        .request(Method::GET, &format!("{}/rollout/shadow", bundle_path(&bundle)?)),
                )
                .await
        })
    }
}

/// Returns a bundle's URL path. The name is validated, because a dot or a slash could select a different route.
fn bundle_path(name: &str) -> Result<String, UserError> {
    if name.splitn(2, '@').all(is_name) {
        return Ok(format!("/v1/bundles/{name}"));
    }
    let message = format!("bundle `{name}` not found");
    Err(UserError::new(&codes::BUNDLE_NOT_FOUND, message))
}
