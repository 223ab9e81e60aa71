//! The client's implementation of the bundle and rollout ports.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::colony::{Answer, BundleControl, BundleRow};
use anthill_contracts::ports::rollouts::{Rollout, RolloutControl, RolloutRequest, ShadowReport};
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;

use super::exchange::Exchange;
use crate::wire::{Abort, Promotion, TAR};

/// The bundles that a key can access.
pub(super) struct Bundles(pub(super) Exchange);

impl BundleControl for Bundles {
    fn list(&self) -> Answer<'_, Vec<BundleRow>> {
        Box::pin(self.0.all::<BundleRow>("/v1/bundles"))
    }

    fn show(&self, name: String) -> Answer<'_, Bundle> {
        Box::pin(async move {
            let request = self.0.request(Method::GET, &path_of(&name)?);
            self.0.answer::<Bundle>(request).await
        })
    }

    fn push(&self, archive: Vec<u8>) -> Answer<'_, BundleRow> {
        let request = self.0.request(Method::POST, "/v1/bundles");
        let request = request.header(CONTENT_TYPE, TAR).body(archive);
        Box::pin(self.0.answer::<BundleRow>(request))
    }

    fn promote(&self, name: String, address: Digest) -> Answer<'_, BundleRow> {
        Box::pin(async move {
            let request = self
                .0
                .post(&format!("{}/promote", path_of(&name)?), &Promotion { address })?;
            self.0.answer::<BundleRow>(request).await
        })
    }

    fn rollback(&self, name: String) -> Answer<'_, BundleRow> {
        Box::pin(async move {
            let request = self
                .0
                .request(Method::POST, &format!("{}/rollback", path_of(&name)?));
            self.0.answer::<BundleRow>(request).await
        })
    }

    fn remove(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let request = self.0.request(Method::DELETE, &path_of(&name)?);
            self.0.answer::<()>(request).await
        })
    }
}

impl RolloutControl for Bundles {
    fn list(&self) -> Answer<'_, Vec<Rollout>> {
        Box::pin(self.0.all::<Rollout>("/v1/rollouts"))
    }

    fn start(&self, bundle: String, request: RolloutRequest) -> Answer<'_, Rollout> {
        Box::pin(async move {
            self.0
                .answer(self.0.post(&format!("{}/rollout", path_of(&bundle)?), &request)?)
                .await
        })
    }

    fn advance(&self, bundle: String) -> Answer<'_, Rollout> {
        Box::pin(async move {
            self.0
                .answer(
                    self.0
                        .request(Method::POST, &format!("{}/rollout/advance", path_of(&bundle)?)),
                )
                .await
        })
    }

    fn abort(&self, bundle: String, because: String) -> Answer<'_, Rollout> {
        Box::pin(async move {
            self.0
                .answer(self.0.post(
                    &format!("{}/rollout/abort", path_of(&bundle)?),
                    &Abort { because },
                )?)
                .await
        })
    }

    fn shadow_report(&self, bundle: String) -> Answer<'_, ShadowReport> {
        Box::pin(async move {
            self.0
                .answer(
                    self.0
                        .request(Method::GET, &format!("{}/rollout/shadow", path_of(&bundle)?)),
                )
                .await
        })
    }
}

/// Returns a bundle's URL path. The name is validated, because a dot or a slash could select a different route.
fn path_of(name: &str) -> Result<String, UserError> {
    if name.splitn(2, '@').all(is_name) {
        return Ok(format!("/v1/bundles/{name}"));
    }
    let message = format!("bundle `{name}` not found");
    Err(UserError::new(&codes::BUNDLE_NOT_FOUND, message))
}
