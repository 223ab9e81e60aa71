//! The connection pool, and the retries that bridge an outage.
//!
//! Connections keep no session state and prepare no named statements, so they work through a pooler in transaction
//! mode.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::store::StoreError;
use deadpool_postgres::{Manager, ManagerConfig, Object, Pool, PoolError, Runtime};
use metrics::{counter, gauge, histogram};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Row};
use tracing::warn;

use crate::failure::{self, unavailable, unusable};
use crate::login::Connector;
use crate::metrics::{DURATION, QUERIES, RETRIES, UP};
use crate::parameter::Parameter;
use crate::url::DatabaseUrl;

/// Size of a node's main pool.
const CONNECTIONS: usize = 8;

/// Size of a [reserved](Database::with_reserved_pool) pool.
const RESERVED_CONNECTIONS: usize = 2;

/// The timeout of a statement, and of the wait for a connection. TCP detects a dead peer sooner; this covers a proxy that hangs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of opening a connection, over all hosts of the URL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a handle retries before it reports an outage, unless it came from `Database::patient`.
const PROMPT_RETRY_WINDOW: Duration = Duration::from_secs(2);

/// The initial and the maximum delay between attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(300));

/// Starts a transaction with an idle timeout. The timeout makes the server end a frozen node's transaction, whose locks
/// would otherwise block the takeover of that node's jobs.
const BEGIN: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = 3000";

/// A handle to the database. A *prompt* handle reports an outage after two seconds; a *patient* one waits until it
/// ends.
#[derive(Clone)]
pub struct Database {
    server: Arc<DatabaseInner>,
    pool: Pool,
    is_patient: Arc<AtomicBool>,
}

/// The state that all handles share.
struct DatabaseInner {
    url: DatabaseUrl,
    connector: Connector,
    clock: SystemClock,
    /// Whether any connection has succeeded.
    was_reached: AtomicBool,
    is_down: AtomicBool,
}

impl DatabaseInner {
    fn pool(&self, connections: usize) -> Pool {
        let config = self.url.config.clone();
        let manager = Manager::from_connect(config, self.connector.clone(), ManagerConfig::default());
        Pool::builder(manager)
            .max_size(connections)
            .runtime(Runtime::Tokio1)
            .wait_timeout(Some(TIMEOUT))
            .create_timeout(Some(CONNECT_TIMEOUT))
            .build()
            .expect("the pool has a runtime for its timeouts")
    }

    /// Records whether the server responds, and logs any change.
    fn record_availability(&self, outage: Option<&StoreError>) {
        gauge!(UP).set(u8::from(outage.is_none()));
        let was_down = self.is_down.swap(outage.is_some(), Ordering::Relaxed);
        match outage {
            Some(error) if !was_down => warn!(database = %self.url, %error, "cannot reach the database"),
            // Log the recovery at the same level as the outage, so that a log that shows one shows both.
            None if was_down => warn!(database = %self.url, "the database is available again"),
            _ => {}
        }
    }
}

impl Database {
    /// Returns a handle that reports an outage after a short retry window. Does not connect.
    pub fn new(url: &DatabaseUrl) -> Result<Self, StoreError> {
        let server = DatabaseInner {
            url: url.clone(),
            connector: Connector::new(url)?,
            clock: SystemClock::new(),
            was_reached: AtomicBool::default(),
            is_down: AtomicBool::default(),
        };
        counter!(RETRIES).increment(0);
        Ok(Self {
            pool: server.pool(CONNECTIONS),
            server: Arc::new(server),
            is_patient: Arc::default(),
        })
    }

    /// Returns a handle on the same pool whose calls wait until an outage ends.
    #[must_use]
    pub fn patient(&self) -> Self {
        Self {
            is_patient: Arc::new(AtomicBool::new(true)),
            ..self.clone()
        }
    }

    /// Returns a handle with a small pool of its own, for statements that must not queue behind others, such as lease renewals.
    #[must_use]
    pub fn with_reserved_pool(&self) -> Self {
        Self {
            pool: self.server.pool(RESERVED_CONNECTIONS),
            ..self.clone()
        }
    }

    /// Whether the last attempt to connect failed or a statement timed out, and no statement has succeeded since.
    pub fn is_down(&self) -> bool {
        self.server.is_down.load(Ordering::Relaxed)
    }

    /// Makes the calls of this handle and its clones stop waiting for an outage to end.
    pub fn make_prompt(&self) {
        self.is_patient.store(false, Ordering::Relaxed);
    }

    /// Retries `work` while it fails with [`StoreError::Unavailable`]. A failed attempt may have committed.
    pub(crate) async fn retry<T, F>(&self, mut work: impl FnMut() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let clock = &self.server.clock;
        let mut wait = BACKOFF.0;
        let deadline = clock.mono() + PROMPT_RETRY_WINDOW;
        let mut is_first = true;
        loop {
            let outcome = work().await;
            // Always retry once: a process that was frozen finds its deadline passed and its connection closed,
            // although the database is healthy.
            let may_retry = is_first || self.is_patient.load(Ordering::Relaxed) || clock.mono() < deadline;
            if !may_retry || !matches!(outcome, Err(StoreError::Unavailable { .. })) {
                return outcome;
            }
            counter!(RETRIES).increment(1);
            sleep(wait).await;
            wait = (wait * 2).min(BACKOFF.1);
            is_first = false;
        }
    }

    /// Takes a connection from the pool.
    pub(crate) async fn connection(&self) -> Result<PgConnection, StoreError> {
        let server = &self.server;
        let error = match self.pool.get().await {
            Ok(client) => {
                server.was_reached.store(true, Ordering::Relaxed);
                return Ok(PgConnection {
                    client: Some(client),
                    database: self.clone(),
                    is_busy: false,
                    is_in_transaction: false,
                });
            }
            Err(PoolError::Backend(error)) => failure::classify_connect_error(&error),
            Err(error) => unavailable(error),
        };
        let error = match error {
            StoreError::Unusable { detail } if !server.was_reached.load(Ordering::Relaxed) => {
                return Err(unusable(format!("{}: {detail}", server.url)));
            }
            // If an earlier login succeeded, the credentials are being rotated or the server is being
            // replaced, so treat this as an outage.
            StoreError::Unusable { detail } => unavailable(detail),
            error => error,
        };
        server.record_availability(Some(&error));
        Err(error)
    }

    /// Runs one statement with retries, and returns its rows.
    pub(crate) async fn query(
        &self,
        sql: &str,
        parameters: &[&dyn Parameter],
    ) -> Result<Vec<Row>, StoreError> {
        self.retry(|| async { self.connection().await?.query(sql, parameters).await })
            .await
    }

    /// Runs one statement with retries, and returns the number of rows that it changed.
    pub(crate) async fn execute(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<u64, StoreError> {
        self.retry(|| async { self.connection().await?.execute(sql, parameters).await })
            .await
    }
}

/// A pooled connection. It is closed instead of reused if it is dropped during a statement or a transaction.
pub(crate) struct PgConnection {
    client: Option<Object>,
    database: Database,
    is_busy: bool,
    is_in_transaction: bool,
}

impl PgConnection {
    /// Runs a statement and returns its rows.
    pub(crate) async fn query(
        &mut self,
        sql: &str,
        parameters: &[&dyn Parameter],
    ) -> Result<Vec<Row>, StoreError> {
        let typed: Vec<_> = parameters.iter().map(|parameter| parameter.typed()).collect();
        self.send(|client| client.query_typed(sql, &typed)).await
    }

    /// Runs a statement and returns the number of rows that it changed.
    pub(crate) async fn execute(
        &mut self,
        sql: &str,
        parameters: &[&dyn Parameter],
    ) -> Result<u64, StoreError> {
        let typed: Vec<_> = parameters.iter().map(|parameter| parameter.typed()).collect();
        self.send(|client| client.execute_typed(sql, &typed)).await
    }

    /// Runs several statements without parameters.
    pub(crate) async fn execute_script(&mut self, sql: &str) -> Result<(), StoreError> {
        self.send(|client| client.batch_execute(sql)).await
    }

    pub(crate) async fn begin(&mut self) -> Result<(), StoreError> {
        self.is_in_transaction = true;
        self.execute_script(BEGIN).await
    }

    pub(crate) async fn commit(&mut self) -> Result<(), StoreError> {
        self.execute_script("COMMIT").await?;
        self.is_in_transaction = false;
        Ok(())
    }

    async fn send<'a, T, F>(&'a mut self, statement: impl FnOnce(&'a Client) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, tokio_postgres::Error>>,
    {
        let client = self.client.as_ref();
        let server = &self.database.server;
        let client = client.expect("a connection has its client until it is dropped");
        self.is_busy = true;
        let started = server.clock.mono();
        let outcome = timeout(TIMEOUT, statement(client)).await;
        counter!(QUERIES).increment(1);
        histogram!(DURATION).record(server.clock.mono().saturating_sub(started));
        let error = match outcome {
            Ok(Err(error)) if failure::is_connection_lost(&error) => {
                failure::classify_statement_error(&error)
            }
            Ok(outcome) => {
                self.is_busy = false;
                server.record_availability(None);
                return outcome.map_err(|error| failure::classify_statement_error(&error));
            }
            Err(_) => {
                let error = unavailable(format!("no response for {} s", TIMEOUT.as_secs()));
                server.record_availability(Some(&error));
                error
            }
        };
        // Whatever broke this connection has probably broken the idle ones too.
        self.database.pool.retain(|_, _| false);
        Err(error)
    }
}

impl Drop for PgConnection {
    fn drop(&mut self) {
        if let Some(client) = self.client.take_if(|_| self.is_busy || self.is_in_transaction) {
            drop(Object::take(client));
        }
    }
}

#[cfg(test)]
mod tests;
