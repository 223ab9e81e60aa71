//! Outgoing webhooks: one task for each configured endpoint, on the single daemon or the cluster's leader.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::inspection::WebhookStatus;
use anthill_contracts::ports::store::StoreError;
use futures::future::join_all;
use tokio::time::sleep;
use tracing::debug;

use super::rows;
use crate::config::WebhookConfig;

mod cursor;
mod events;
mod sender;

pub(crate) use sender::Webhooks;

/// How often the configuration and the leadership are checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);

impl Webhooks {
    /// Sends webhooks for as long as it is polled.
    pub(crate) async fn run(self) {
        let (mut since, mut previous) = (self.started_at, BTreeMap::new());
        loop {
            let (is_leader, endpoints) = (self.cluster.is_leader(), self.serve.now().webhooks.clone());
            let first = since;
            let sending = async {
                if is_leader {
                    if let Err(error) = self.forget(&previous, &endpoints).await {
                        debug!(%error, "cannot remove the state of former webhook endpoints");
                    }
                    join_all(
                        endpoints
                            .iter()
                            .map(|(name, config)| sender::run(&self, name, config, first)),
                    )
                    .await;
                }
                std::future::pending::<()>().await;
            };
            let changed = async {
                while self.cluster.is_leader() == is_leader && self.serve.now().webhooks == endpoints {
                    since = self.clock.now();
                    sleep(CHECK_EVERY).await;
                }
            };
            tokio::select! {
                () = sending => {}
                () = changed => {}
            }
            previous = endpoints;
        }
    }

    /// Removes the rows of endpoints that are not configured. In a cluster other nodes may have more, so only those that this node
    /// had are removed.
    async fn forget(
        &self,
        previous: &BTreeMap<String, WebhookConfig>,
        endpoints: &BTreeMap<String, WebhookConfig>,
    ) -> Result<(), StoreError> {
        for row in rows::all(&*self.control, ControlSpace::Webhooks).await? {
            let name = row.name.split('/').next().unwrap_or_default();
            if !endpoints.contains_key(name) && (previous.contains_key(name) || !self.cluster.is_shared()) {
                self.control
                    .remove(ControlSpace::Webhooks, row.name, row.version)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the status of each endpoint.
    pub(crate) async fn status(&self) -> Result<Vec<WebhookStatus>, StoreError> {
        let mut all = Vec::new();
        for name in self.serve.now().webhooks.keys() {
            let (_, cursor) =
                rows::load::<cursor::Cursor>(&*self.control, ControlSpace::Webhooks, name).await?;
            all.push(WebhookStatus {
                name: name.clone(),
                retrying: sender::retries(&*self.control, name, 1000).await?.len() as u64,
                problem: cursor.and_then(|cursor| cursor.problem),
            });
        }
        Ok(all)
    }
}
