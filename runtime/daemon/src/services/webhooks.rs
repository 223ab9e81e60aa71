//! Outgoing webhooks: one shared scan of the journals, and a sender per endpoint. They run on a single daemon or the
//! cluster's leader.

use std::collections::BTreeMap;
use std::time::Duration;

use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::inspection::WebhookStatus;
use anthill_contracts::ports::store::StoreError;
use tokio::time::sleep;
use tracing::debug;

use super::rows;
use crate::config::WebhookConfig;

mod cursor;
mod events;
mod scanner;
mod sender;

pub(crate) use sender::WebhookService;

/// The interval between checks of the configuration and the leadership.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl WebhookService {
    /// Sends webhooks for as long as it is polled.
    pub(crate) async fn run(self) {
        let mut since = self.started_at;
        let mut previous = BTreeMap::new();
        loop {
            let is_leader = self.cluster.is_leader();
            let endpoints = self.serve.now().webhooks.clone();
            let first = since;
            let sending = async {
                if is_leader {
                    if let Err(error) = self.remove_stale_rows(&previous, &endpoints).await {
                        debug!(%error, "cannot remove the state of former webhook endpoints");
                    }
                    sender::run(&self, &endpoints, first).await;
                }
                std::future::pending::<()>().await;
            };
            let changed = async {
                while self.cluster.is_leader() == is_leader && self.serve.now().webhooks == endpoints {
                    since = self.clock.now();
                    sleep(CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                () = sending => {}
                () = changed => {}
            }
            previous = endpoints;
        }
    }

    /// Removes the rows of endpoints that a reload has dropped, or that no daemon has served for the whole retry period. The
    /// rows of other unconfigured endpoints stay, so that starting with a different configuration loses no messages.
    async fn remove_stale_rows(
        &self,
        previous: &BTreeMap<String, WebhookConfig>,
        endpoints: &BTreeMap<String, WebhookConfig>,
    ) -> Result<(), StoreError> {
        let rows = rows::all(&*self.control, ControlSpace::Webhooks).await?;
        let now = self.clock.now();
        let is_stale = |row: &&ControlRow| {
            serde_json::from_slice::<cursor::WebhookCursor>(&row.value)
                .is_ok_and(|cursor| cursor.until.0 + sender::RETRY_MS_MAX < now.0)
        };
        let stale: Vec<&String> = rows
            .iter()
            .filter(|row| !row.name.contains('/'))
            .filter(is_stale)
            .map(|row| &row.name)
            .collect();
        // The cursor's row sorts first, so it is removed last.
        for row in rows.iter().rev() {
            let name = row.name.split('/').next().unwrap_or_default().to_owned();
            if !endpoints.contains_key(&name) && (previous.contains_key(&name) || stale.contains(&&name)) {
                self.control
                    .remove(ControlSpace::Webhooks, row.name.clone(), row.version)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the status of each endpoint.
    pub(crate) async fn status(&self) -> Result<Vec<WebhookStatus>, StoreError> {
        let mut all = Vec::new();
        for (name, config) in &self.serve.now().webhooks {
            let target = self.load_target(config).await;
            let (_, cursor) =
                rows::load::<cursor::WebhookCursor>(&*self.control, ControlSpace::Webhooks, name).await?;
            all.push(WebhookStatus {
                name: name.clone(),
                retrying: sender::list_retries(&*self.control, name, 1000).await?.len() as u64,
                problem: target.err().or(cursor.and_then(|cursor| cursor.problem)),
            });
        }
        Ok(all)
    }
}
