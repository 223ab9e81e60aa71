//! The MCP client: a pool of connections to the servers that bundles define.
//!
//! A connection belongs to one job and one server definition, or to a tenant if the server is stateless. It is opened
//! by the first call, replaced by the next call after a failure, and closed when its job has ended or it has been idle
//! for [`IDLE_TIMEOUT`].

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::tool_names;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::mcp::{ListedTool, McpCall, McpServer};
use anthill_contracts::ports::program::{ProgramFiles, Programs};
use anthill_contracts::ports::store::{Store, StoreError};
use anthill_contracts::ports::tool::{
    BundleTool, McpClient, TaskProperties, ToolCall, ToolContext, WriteOutcome,
};
use anthill_contracts::secret::Vault;
use anthill_text::network::NetworkRules;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::connection::{McpConnection, fingerprint};
use self::sessions::{McpSession, NextCall, not_sent_outcome};

mod address;
mod call_response;
mod calls;
mod connection;
mod http;
mod launch;
mod login;
mod oauth;
mod packages;
mod pipes;
mod responses;
mod results;
mod revision;
mod sessions;

pub use login::PendingLogin;
pub use oauth::OpenControlStore;
pub use packages::Package;

/// The time after which an unused connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_mins(20);

/// The interval at which an unused connection checks whether its job has ended.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of connections. Beyond it, the least recently used idle one is closed.
const CONNECTIONS_MAX: usize = 128;

/// The dependencies of the MCP client.
#[derive(Clone)]
pub struct ClientDependencies {
    /// Starts stdio servers in the sandbox.
    pub programs: Arc<dyn Programs>,
    /// Resolves the variables in server definitions.
    pub vault: Arc<dyn Vault>,
    /// Creates an HTTP client that obeys the address rules of tools.
    pub http: fn(&NetworkRules, Option<reqwest::redirect::Policy>) -> Result<reqwest::Client, String>,
    /// The operator's network rules.
    pub network: NetworkRules,
    /// The directory of installed packages.
    pub packages: PathBuf,
    /// Opens the store of OAuth tokens.
    pub control: OpenControlStore,
}

/// The connection to one server, and its session state.
#[derive(Default)]
struct PooledConnection {
    connection: Option<Arc<McpConnection>>,
    /// `None` if the server has no session state to track.
    session: Option<McpSession>,
    /// The job's epoch at the latest call.
    epoch: Option<u64>,
    /// The agent that made the latest call. Further calls by the same agent need not read the job's epoch
    /// again, because no agent outlives an epoch.
    agent: Weak<TaskProperties>,
    used_at: Duration,
    /// The number of consecutive calls that failed because their session had ended.
    ended_sessions: u32,
}

type Slot = tokio::sync::Mutex<PooledConnection>;

/// The key of a pooled connection: the tenant, the digest of the server's definition, and the job (`None` if stateless).
type SlotKey = (TenantId, Digest, Option<JobId>);

type Slots = Mutex<HashMap<SlotKey, Arc<Slot>>>;

/// A node's MCP client, which pools its connections to servers.
pub struct Client {
    ports: ClientDependencies,
    slots: Arc<Slots>,
    closers: Mutex<JoinSet<()>>,
    /// The store of the jobs that call tools.
    store: Option<Arc<dyn Store>>,
    clock: Arc<SystemClock>,
}

impl Client {
    pub fn new(ports: ClientDependencies) -> Self {
        Self {
            ports,
            slots: Arc::default(),
            closers: Mutex::default(),
            store: None,
            clock: Arc::new(SystemClock::new()),
        }
    }

    /// Sets the job store. The client uses it to detect that a job has ended, and to find the job's calls on
    /// earlier connections.
    #[must_use]
    pub fn with_store(self, store: Arc<dyn Store>) -> Self {
        Self {
            store: Some(store),
            ..self
        }
    }

    /// Starts a server and returns its tools, or a description of the failure.
    pub async fn list(
        &self,
        server: &McpServer,
        files: &Arc<ProgramFiles>,
        tenant: &TenantId,
    ) -> Result<BTreeMap<String, ListedTool>, String> {
        let listing = async {
            McpConnection::open(&self.ports, server, files, tenant)
                .await?
                .list()
                .await
        };
        listing.await.map_err(calls::describe)
    }

    /// Returns the package that a server needs, if its command is `npx` or `uvx`.
    pub fn package(&self, server: &McpServer) -> Result<Option<Package>, String> {
        launch::package(&self.ports, server).map_err(calls::describe)
    }

    fn slot(&self, context: &ToolContext, server: &McpServer) -> Arc<Slot> {
        let definition = serde_json::to_vec(server).unwrap_or_default();
        let address = Digest::of_parts([definition.as_slice(), context.own.files.address.as_bytes()]);
        let key = (
            context.setting.tenant.clone(),
            address,
            (!server.stateless).then_some(context.job_id),
        );
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= CONNECTIONS_MAX && !slots.contains_key(&key) {
            let unused = slots
                .iter_mut()
                .filter_map(|(key, slot)| Some((used_at(slot)?, key)));
            if let Some(oldest) = unused.min().map(|(_, key)| key.clone()) {
                slots.remove(&oldest);
            }
        }
        let slot = slots.entry(key.clone()).or_insert_with(|| {
            let mut closers = self.closers.lock().unwrap_or_else(PoisonError::into_inner);
            while closers.try_join_next().is_some() {}
            closers.spawn(close_when_unused(
                Arc::downgrade(&self.slots),
                key,
                self.store.as_ref().map(Arc::downgrade),
                Arc::clone(&self.clock),
            ));
            Arc::default()
        });
        Arc::clone(slot)
    }

    /// Closes a connection whose job has meanwhile made calls on another node.
    async fn drop_if_stale(
        &self,
        link: &mut PooledConnection,
        context: &ToolContext,
        server: &McpServer,
    ) -> Result<(), StoreError> {
        let Some(store) = self.store.as_deref().filter(|_| !server.stateless) else {
            return Ok(());
        };
        let agent = Arc::downgrade(&context.setting);
        if link.agent.ptr_eq(&agent) {
            return Ok(());
        }
        let epoch = store.job(context.job_id).await?.map(|job| job.epoch);
        if let Some(session) = link.session.as_ref().filter(|_| link.epoch != epoch)
            && session.is_behind(&McpSession::open(store, context, server).await?)
        {
            link.connection = None;
        }
        link.epoch = epoch;
        link.agent = agent;
        Ok(())
    }

    /// Returns a connection after checking that the server's tool still matches its locked definition. If this fails,
    /// the call has not been sent.
    async fn checked_connection(
        &self,
        slot: &Slot,
        context: &ToolContext,
        locked: &BundleTool,
        call: &McpCall,
        arguments: &Value,
    ) -> Result<Arc<McpConnection>, WriteOutcome> {
        // List the tools again before a write. This also detects a dead connection, on which the write would
        // end up in doubt.
        let is_write = locked.effect.writes();
        let mut slot = slot.lock().await;
        slot.used_at = self.clock.mono();
        self.drop_if_stale(&mut slot, context, &call.server)
            .await
            .map_err(not_sent_outcome)?;
        let mut found = None;
        if let Some(known) = slot.connection.clone() {
            match known.tools(is_write).await {
                Ok(tools) => found = Some((known, tools)),
                Err(outcome @ WriteOutcome::Later { .. }) => return Err(outcome),
                // A server that is busy with other calls is not replaced.
                Err(outcome) if Arc::strong_count(&known) > 2 && !known.peer().is_transport_closed() => {
                    return Err(outcome);
                }
                Err(_) => {}
            }
        }
        let (connection, tools) = if let Some(found) = found {
            found
        } else {
            slot.connection = None;
            let opened = Arc::new(
                McpConnection::open(
                    &self.ports,
                    &call.server,
                    &context.own.files,
                    &context.setting.tenant,
                )
                .await?,
            );
            let tools = opened.tools(true).await?;
            slot.session = match self
                .store
                .as_deref()
                .filter(|_| opened.has_session() && !call.server.stateless)
            {
                Some(store) => Some(
                    McpSession::open(store, context, &call.server)
                        .await
                        .map_err(not_sent_outcome)?,
                ),
                None => None,
            };
            slot.connection = Some(Arc::clone(&opened));
            (opened, tools)
        };
        let change = match tools.get(&call.tool) {
            None => "is gone",
            Some(found) if *found == fingerprint(&locked.description, &locked.arguments) => {
                // Stop restoring after two sessions in a row have ended, because such a server cannot hold
                // state.
                let can_restore = slot.ended_sessions < 2;
                if let Some((store, session)) = self.store.as_deref().zip(slot.session.as_mut())
                    && (can_restore || is_write)
                {
                    let next = NextCall {
                        store,
                        context,
                        connection: &connection,
                        server: &call.server,
                        arguments,
                        is_write,
                    };
                    session.prepare(&next, can_restore).await?;
                }
                return Ok(connection);
            }
            Some(_) => "has changed",
        };
        Err(WriteOutcome::NoEffect(format!(
            "the tool `{}` of the MCP server `{}` {change} since it was locked: run `anthill bundle lock`, review the change, \
             and start a new job",
            call.tool, call.server.name
        )))
    }
}

impl McpClient for Client {
    fn call<'a>(
        &'a self,
        context: &'a ToolContext,
        locked: &'a BundleTool,
        call: &'a McpCall,
        arguments: &'a Value,
    ) -> BoxFuture<'a, WriteOutcome> {
        Box::pin(async move {
            let McpServer {
                name, seconds_max, ..
            } = &*call.server;
            let slot = self.slot(context, &call.server);
            let limit = Duration::from_secs((*seconds_max).into());
            let late = |what| {
                format!(
                    "tool_timeout: the MCP server `{name}` {what} within {seconds_max} s, which is its `seconds_max`"
                )
            };
            let checked = timeout(
                limit,
                self.checked_connection(&slot, context, locked, call, arguments),
            )
            .await;
            let connection =
                match checked.unwrap_or_else(|_| Err(WriteOutcome::NotSent(late("was not ready")))) {
                    Ok(connection) => connection,
                    Err(outcome) => {
                        // Log the failure, which otherwise only the agent would see.
                        tracing::warn!(target: "anthill_notice",
                            problem = calls::describe(outcome.clone()),
                            "cannot call an MCP tool"
                        );
                        return outcome;
                    }
                };
            let called = timeout(limit, calls::call(&connection, locked, call, arguments, context)).await;
            drop(connection);
            match called.unwrap_or_else(|_| WriteOutcome::Unknown(late("did not respond"))) {
                // The session has ended, and the next try starts a new one.
                WriteOutcome::NotSent(detail) => {
                    slot.lock().await.ended_sessions += 1;
                    WriteOutcome::Later { detail, wait: None }
                }
                WriteOutcome::Done(text) => {
                    let mut slot = slot.lock().await;
                    slot.ended_sessions = 0;
                    if let Some(session) = &mut slot.session {
                        let read = (!locked.effect.writes()).then(|| ToolCall {
                            call: String::new(),
                            tool: tool_names::mcp_tool_name(name, &call.tool),
                            args: arguments.clone(),
                        });
                        session.record_success(context.task_id, read);
                    }
                    WriteOutcome::Done(text)
                }
                outcome => outcome,
            }
        })
    }
}

/// Returns the time of a pooled connection's latest call, or `None` if a call is in flight.
fn used_at(slot: &mut Arc<Slot>) -> Option<Duration> {
    Some(Arc::get_mut(slot)?.get_mut().used_at)
}

/// Removes a slot once its job has ended or it has been idle too long, which stops a stdio server.
async fn close_when_unused(
    slots: Weak<Slots>,
    key: SlotKey,
    store: Option<Weak<dyn Store>>,
    clock: Arc<SystemClock>,
) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let has_ended = match key.2.zip(store.as_ref().and_then(Weak::upgrade)) {
            Some((job_id, store)) => {
                matches!(store.job(job_id).await, Ok(Some(job)) if job.status.is_terminal())
            }
            None => false,
        };
        let Some(slots) = slots.upgrade() else { return };
        let mut slots = slots.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(slot) = slots.get_mut(&key) else { return };
        if used_at(slot).is_some_and(|at| has_ended || clock.mono() > at + IDLE_TIMEOUT) {
            slots.remove(&key);
            return;
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{ClientDependencies as Ports, OpenControlStore as OpenControl};
