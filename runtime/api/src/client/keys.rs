//! The client's implementation of the API key port.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::{KeyControl, KeyRequest, KeyRow, NewKey};
use anthill_contracts::ports::services::PortFuture;
use reqwest::Method;

use super::transport::DaemonTransport;

/// The API keys that the client's key can manage.
pub(super) struct KeysClient(pub(super) DaemonTransport);

impl KeyControl for KeysClient {
    fn create(&self, request: KeyRequest) -> PortFuture<'_, NewKey> {
        Box::pin(async move {
            let request = self.0.post("/v1/keys", &request)?;
            self.0.fetch_json::<NewKey>(request).await
        })
    }

    fn list(&self) -> PortFuture<'_, Vec<KeyRow>> {
        Box::pin(self.0.fetch_all::<KeyRow>("/v1/keys"))
    }

    fn revoke(&self, id: String) -> PortFuture<'_, ()> {
        Box::pin(async move {
            // The ID becomes a path segment, in which a dot or a slash could select a different route.
            if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                return Err(UserError::new(
                    &codes::KEY_NOT_FOUND,
                    format!("API key `{id}` not found"),
                ));
            }
            let request = self.0.request(Method::DELETE, &format!("/v1/keys/{id}"));
            self.0.fetch_json::<()>(request).await
        })
    }
}
