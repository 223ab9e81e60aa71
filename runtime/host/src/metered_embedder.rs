//! An embedder that charges the knowledge layer's embedding requests to tenant budgets and spending.
//!
//! Requests are not run as jobs, because a job would store every text and vector a second time.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_actors::gate::budgets::TenantBudgets;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeError};
use anthill_contracts::ports::model::{Price, WorstCase};
use anthill_contracts::ports::store::ModelCosts;
use anthill_models::{Embeddings, Registry};
use anthill_store::Engine;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::warn;

use crate::gate_config::GateComponents;

/// The tenant that is charged for embedding stored lessons, because one batch may contain the lessons of several tenants.
const SHARED_TENANT: &str = "anthill-knowledge";

/// Maximum time to wait for budget that other calls have reserved.
const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// Maximum number of requests in flight. Further requests are rejected.
const REQUESTS_MAX: usize = 256;

type Vectors = Result<Vec<Vec<i8>>, KnowledgeError>;

/// An embedding client and the budgets that its requests are charged to.
struct EmbeddingLedger {
    client: Arc<Embeddings>,
    models: Arc<Registry>,
    /// `None` for a command that runs without tenant budgets.
    budgets: Option<Arc<TenantBudgets>>,
    store: Arc<dyn Engine>,
    clock: Arc<dyn Clock>,
}

/// An embedder that charges every request to a tenant, even if the caller has stopped waiting.
pub(crate) struct MeteredEmbedder {
    ledger: Arc<EmbeddingLedger>,
    requests: Mutex<JoinSet<()>>,
}

impl MeteredEmbedder {
    pub(crate) fn start(
        client: &Arc<Embeddings>,
        models: &Arc<Registry>,
        shares: Option<&GateComponents>,
        store: &Arc<dyn Engine>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<dyn Embedder> {
        let ledger = EmbeddingLedger {
            client: Arc::clone(client),
            models: Arc::clone(models),
            budgets: shares.map(|shares| Arc::clone(&shares.budgets)),
            store: Arc::clone(store),
            clock: Arc::clone(clock),
        };
        Arc::new(Self {
            ledger: Arc::new(ledger),
            requests: Mutex::default(),
        })
    }
}

impl EmbeddingLedger {
    /// Returns the cost of `tokens_in` input tokens. A model without a price, such as a self-hosted one, counts as
    /// free.
    fn cost(&self, model: &ModelName, tokens_in: u64) -> Amount {
        let price = self.models.facts(model).price.map_or_default(Price::from);
        let usd_micro = price.at(tokens_in).cost(tokens_in, 0);
        Amount {
            tokens_in,
            usd_micro,
            ..Amount::ZERO
        }
    }

    async fn embed(&self, tenant: TenantId, texts: Vec<String>) -> Vectors {
        let model = &self.client.model();
        let bound = self.cost(
            model,
            texts.iter().map(|text| text.len().div_ceil(2) as u64).sum(),
        );
        let mut draw = None;
        if let Some(accounts) = &self.budgets {
            let worst = WorstCase {
                amount: bound,
                floor: None,
                priced: true,
            };
            let drawn = timeout(BUDGET_WAIT, accounts.reserve_call(&tenant, model, worst)).await;
            let drawn = drawn.map_err(|_| KnowledgeError::Away)?;
            draw = Some(drawn.map_err(|blocker| KnowledgeError::Refused {
                detail: blocker.to_string(),
            })?);
        }
        let (vectors, tokens) = self.client.embed_counted(&texts).await?;
        let costs = ModelCosts {
            known: tokens.map_or(Amount::ZERO, |tokens| self.cost(model, tokens)),
            unknown: if tokens.is_some() { Amount::ZERO } else { bound },
        };
        let hour = self.clock.now().start_of_hour();
        if let Err(error) = self.store.add_costs(hour, tenant.clone(), costs).await {
            warn!(%error, "cannot record the cost of embeddings");
        }
        if let Some(draw) = draw {
            draw.settle(costs.known.plus(costs.unknown), costs.unknown);
        }
        Ok(vectors)
    }
}

impl Embedder for MeteredEmbedder {
    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Vectors> {
        self.embed_for(&SHARED_TENANT.parse().expect("it is a valid name"), texts)
    }

    fn embed_for(&self, tenant: &TenantId, texts: Vec<String>) -> BoxFuture<'_, Vectors> {
        let (reply, vectors) = oneshot::channel();
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        while requests.try_join_next().is_some() {}
        if requests.len() < REQUESTS_MAX {
            let ledger = Arc::clone(&self.ledger);
            let tenant = tenant.clone();
            requests.spawn(async move { drop(reply.send(ledger.embed(tenant, texts).await)) });
        }
        Box::pin(async move { vectors.await.unwrap_or(Err(KnowledgeError::Away)) })
    }

    fn maker(&self) -> String {
        self.ledger.client.maker()
    }
}
