//! The MCP client: a pool of connections to the servers of bundles.
//!
//! A connection belongs to one tenant and one definition of a server. It is made by the first call, replaced by the next call after
//! it has failed, and closed when it has been idle for [`IDLE`].

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::mcp::{ListedTool, McpCall, McpServer};
use anthill_contracts::ports::program::{ProgramFiles, Programs};
use anthill_contracts::ports::tool::{McpClient, OwnTool, ToolContext, WriteOutcome};
use anthill_contracts::secret::Vault;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::connection::{Connection, fingerprint};

mod calls;
mod connection;
mod launch;
mod packages;
mod pipes;

pub use packages::Package;

/// How long an unused connection stays open, at least.
const IDLE: Duration = Duration::from_mins(10);

/// What the client needs to reach servers.
#[derive(Clone)]
pub struct Ports {
    /// Starts stdio servers in the sandbox.
    pub programs: Arc<dyn Programs>,
    /// Has the values of variables.
    pub vault: Arc<dyn Vault>,
    /// Creates an HTTP client that obeys the address rules of tools.
    pub http: fn() -> Result<reqwest::Client, String>,
    /// The directory of installed packages.
    pub packages: PathBuf,
}

/// The connection to one server, and the number of calls that have used it.
type Slot = tokio::sync::Mutex<(Option<Arc<Connection>>, u64)>;

type Slots = Mutex<HashMap<(TenantId, Digest), Arc<Slot>>>;

/// The client of a node.
pub struct Client {
    ports: Ports,
    slots: Arc<Slots>,
    closers: Mutex<JoinSet<()>>,
}

impl Client {
    /// Creates a client without connections.
    pub fn new(ports: Ports) -> Self {
        Self {
            ports,
            slots: Arc::default(),
            closers: Mutex::default(),
        }
    }

    /// Starts a server, and returns its tools or why it cannot.
    pub async fn list(
        &self,
        server: &McpServer,
        files: &Arc<ProgramFiles>,
    ) -> Result<BTreeMap<String, ListedTool>, String> {
        let listing = async { Connection::open(&self.ports, server, files).await?.list().await };
        listing.await.map_err(calls::describe)
    }

    /// Returns the package that a server needs, if its command is `npx` or `uvx`.
    pub fn package(&self, server: &McpServer) -> Result<Option<Package>, String> {
        launch::package(&self.ports, server).map_err(calls::describe)
    }

    fn slot(&self, context: &ToolContext, server: &McpServer) -> Arc<Slot> {
        let definition = serde_json::to_vec(server).unwrap_or_default();
        let address = Digest::of_parts([definition.as_slice(), context.own.files.address.as_bytes()]);
        let key = (context.setting.tenant.clone(), address);
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = slots.entry(key.clone()).or_insert_with(|| {
            let mut closers = self.closers.lock().unwrap_or_else(PoisonError::into_inner);
            while closers.try_join_next().is_some() {}
            closers.spawn(close_when_idle(Arc::downgrade(&self.slots), key));
            Arc::default()
        });
        Arc::clone(slot)
    }

    /// Returns a connection whose server has the tool as it was locked. Nothing has been sent if this fails.
    async fn checked(
        &self,
        slot: &Slot,
        context: &ToolContext,
        locked: &OwnTool,
        call: &McpCall,
    ) -> Result<Arc<Connection>, WriteOutcome> {
        // Listing before a write also finds a dead connection, on which the write would be in doubt.
        let is_write = locked.effect.writes();
        let mut slot = slot.lock().await;
        slot.1 += 1;
        let mut found = None;
        if let Some(known) = slot.0.clone() {
            match known.tools(is_write).await {
                Ok(tools) => found = Some((known, tools)),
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
            slot.0 = None;
            let opened = Arc::new(Connection::open(&self.ports, &call.server, &context.own.files).await?);
            let tools = opened.tools(true).await?;
            slot.0 = Some(Arc::clone(&opened));
            (opened, tools)
        };
        let change = match tools.get(&call.tool) {
            None => "is gone",
            Some(found) if *found == fingerprint(&locked.description, &locked.arguments) => {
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
        locked: &'a OwnTool,
        call: &'a McpCall,
        arguments: &'a Value,
    ) -> BoxFuture<'a, WriteOutcome> {
        Box::pin(async move {
            let McpServer {
                name, seconds_max, ..
            } = &*call.server;
            let (slot, limit) = (
                self.slot(context, &call.server),
                Duration::from_secs((*seconds_max).into()),
            );
            let late = |what| {
                format!(
                    "tool_timeout: the MCP server `{name}` {what} within {seconds_max} s, which is its `seconds_max`"
                )
            };
            let checked = timeout(limit, self.checked(&slot, context, locked, call)).await;
            let connection =
                match checked.unwrap_or_else(|_| Err(WriteOutcome::NotSent(late("was not ready")))) {
                    Ok(connection) => connection,
                    Err(outcome) => {
                        // Otherwise only the agent would learn of it.
                        tracing::warn!(target: "anthill_notice",
                            problem = calls::describe(outcome.clone()),
                            "cannot call an MCP tool"
                        );
                        return outcome;
                    }
                };
            let called = timeout(limit, calls::call(&connection, locked, call, arguments)).await;
            called.unwrap_or_else(|_| WriteOutcome::Unknown(late("did not respond")))
        })
    }
}

/// Removes a slot once no call has used it for a whole period, which ends its server.
async fn close_when_idle(slots: Weak<Slots>, key: (TenantId, Digest)) {
    let mut seen = 0;
    loop {
        tokio::time::sleep(IDLE).await;
        let Some(slots) = slots.upgrade() else { return };
        let mut slots = slots.lock().unwrap_or_else(PoisonError::into_inner);
        // A call in flight holds the slot too.
        let Some((_, calls)) = slots.get_mut(&key).and_then(Arc::get_mut).map(Slot::get_mut) else {
            continue;
        };
        if std::mem::replace(&mut seen, *calls) == *calls {
            slots.remove(&key);
            return;
        }
    }
}
