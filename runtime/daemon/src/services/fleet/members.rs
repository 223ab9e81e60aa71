//! Admits nodes to a fleet and revokes them. Used both by CLI commands on the node that has the certificate authority and by
//! that node's daemon. Either way the change is written to the fleet folder, where the daemon picks it up.

use std::path::PathBuf;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::fleet::{FleetNode, JoinToken, JoinTokenRequest, LinkState, RevokedNode};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::AuditEntry;
use anthill_fleet::{Credentials, JoinRights};
use tokio::task::spawn_blocking;

use super::{no_fleet_error, node_number};
use crate::display;

/// Maximum number of characters of an unknown name that an error quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// Manages a fleet's membership on behalf of one caller.
pub struct FleetMembers<'a> {
    credentials: Credentials,
    caller: &'a Caller,
    clock: Arc<dyn Clock>,
}

impl<'a> FleetMembers<'a> {
    /// Opens the fleet folder. Rejects a caller that is limited to one tenant, because a node also holds other tenants'
    /// knowledge.
    pub async fn open(folder: PathBuf, caller: &'a Caller, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        check_all_tenants(caller)?;
        let its_clock = Arc::clone(&clock);
        let credentials = run_blocking(move || Credentials::open(&folder, its_clock)).await?;
        Ok(Self {
            credentials: credentials.ok_or_else(no_fleet_error)?,
            caller,
            clock,
        })
    }

    /// Records the request in the audit log, then creates a join token.
    pub async fn create_token(
        self,
        request: JoinTokenRequest,
        trail: &dyn ControlStore,
    ) -> Result<JoinToken, UserError> {
        let JoinTokenRequest {
            valid,
            node,
            tenants,
            groups,
        } = request;
        if tenants.is_empty() && !groups.is_empty() {
            let message = "`groups` requires `tenants`: a node for all tenants receives the shared signals of all groups";
            return Err(UserError::new(&codes::USAGE, message));
        }
        let returning = node.as_ref().map(|node| find(&self.credentials.nodes(), node));
        let returning = returning.transpose()?.map(|(number, _)| number);
        let expires_at = Timestamp(self.clock.now().0.saturating_add(valid.0));
        self.audit(trail, "node join-token", node.as_deref().unwrap_or("a new node"))
            .await?;
        let credentials = self.credentials;
        let rights = JoinRights { tenants, groups };
        let token = run_blocking(move || credentials.create_token(expires_at, returning, rights)).await?;
        Ok(JoinToken { token, expires_at })
    }

    /// Records the request in the audit log, then revokes a node.
    pub async fn revoke(self, wanted: &str, trail: &dyn ControlStore) -> Result<RevokedNode, UserError> {
        let (number, name) = find(&self.credentials.nodes(), wanted)?;
        let node = format!("{number:016x}");
        self.audit(trail, "node revoke", &format!("{node} ({name})"))
            .await?;
        let credentials = self.credentials;
        run_blocking(move || credentials.revoke_node(number)).await?;
        Ok(RevokedNode {
            node,
            name,
            notice: None,
        })
    }

    async fn audit(&self, trail: &dyn ControlStore, command: &str, object: &str) -> Result<(), UserError> {
        let entry = AuditEntry::new(
            (self.caller, self.clock.now()),
            command,
            object,
            AuditEntry::ASKED,
        );
        trail.record(entry, None).await?;
        Ok(())
    }
}

/// Rejects a caller that is limited to one tenant.
pub(super) fn check_all_tenants(caller: &Caller) -> Result<(), UserError> {
    if caller.tenant.is_none() {
        return Ok(());
    }
    let message = format!(
        "{} is limited to one tenant, but the fleet serves all tenants",
        caller.name
    );
    Err(UserError::new(&codes::CALLER_REFUSED, message))
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, UserError> + Send + 'static,
) -> Result<T, UserError> {
    let worked = spawn_blocking(work).await;
    worked.unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)))
}

/// Finds a node by its name or by a prefix of its hexadecimal fleet number, and returns the number and the name. Name
/// matches take precedence. Among equal matches, a revoked node comes last, because its name may have been reused.
pub fn find(nodes: &[FleetNode], wanted: &str) -> Result<(u64, String), UserError> {
    let rank = |one: &FleetNode| {
        let is_named = one.name == wanted;
        // An empty prefix, as from an unset variable in a script, would match every node.
        let is_meant = is_named || (!wanted.is_empty() && one.node.starts_with(wanted));
        is_meant.then(|| (!is_named, one.state == LinkState::Revoked))
    };
    let best = nodes.iter().filter_map(rank).min();
    let fitting = nodes.iter().filter(|one| best.is_some() && rank(one) == best);
    let fitting = fitting.filter_map(|one| Some((node_number(one)?, one.name.clone())));
    match &fitting.collect::<Vec<_>>()[..] {
        [node] => Ok(node.clone()),
        [] => Err(UserError::new(
            &codes::NODE_NOT_FOUND,
            format!("no such node `{}`", display::shorten(wanted, QUOTED_CHARS_MAX)),
        )),
        [(one, _), (other, _), ..] => Err(UserError::new(
            &codes::ID_AMBIGUOUS,
            format!("`{wanted}` is ambiguous: it matches {one:016x} and {other:016x}; use one of these IDs"),
        )),
    }
}
