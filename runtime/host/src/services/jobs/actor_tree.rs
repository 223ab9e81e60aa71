//! Live supervision trees of a cluster's nodes, filtered for one caller, and crash injection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::actor_tree::{ActorRow, ActorTree, NodeTree};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::operations::AuditEntry;
use futures::future::join_all;

use super::tenant_scope::{TenantScope, require_role};
use super::{JobServiceInner, peers};
use crate::services::audit_log::AuditedRequest;

/// The timeout for another node's reply. It is longer than the time for which that node waits for its job leads.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of ids that an error lists.
const LISTED_MAX: usize = 5;

/// The jobs to show, or `None` for all.
pub(super) type JobSet = Option<BTreeSet<JobId>>;

/// Returns the supervision trees of all nodes. If `job_id` is set, they show only that job and its child jobs.
pub(super) async fn cluster_tree(
    inner: &JobServiceInner,
    scope: &TenantScope,
    job_id: Option<JobId>,
) -> Result<ActorTree, UserError> {
    let mut jobs = None;
    if let Some(job_id) = job_id {
        let tasks = scope
            .authorize(job_id)
            .await?
            .tasks_at(anthill_contracts::ports::store::ALL_ROWS)
            .await?;
        let children = tasks.iter().filter_map(|task| Some(task.child.as_ref()?.job_id));
        jobs = Some(children.chain([job_id]).collect());
    }
    let cards = inner.cluster.cards();
    let others = cards.iter().filter(|(node, _)| **node != inner.cluster.node_id());
    let others = others.map(|(node, card)| peer_tree(inner, *node, &card.name, scope.caller(), &jobs));
    let (own, others) = tokio::join!(local_tree(inner, scope.caller(), &jobs), join_all(others));
    let mut tree = ActorTree::default();
    tree.nodes = others;
    tree.nodes.push(own);
    tree.nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(tree)
}

/// Returns the tree of this node.
pub(super) async fn local_tree(inner: &JobServiceInner, caller: &Caller, jobs: &JobSet) -> NodeTree {
    let card = inner.cluster.card();
    let name = if card.name.is_empty() { "local" } else { &card.name };
    let shows = |job_id: JobId, tenant: &_| {
        caller.sees(tenant)
            && (!job_id.is_shadow() || caller.role >= CallerRole::Operator)
            && jobs.as_ref().is_none_or(|jobs| jobs.contains(&job_id))
    };
    inner.node.actor_tree(name, caller.tenant.is_none(), shows).await
}

async fn peer_tree(
    inner: &JobServiceInner,
    node: NodeId,
    name: &str,
    caller: &Caller,
    jobs: &JobSet,
) -> NodeTree {
    let asking = tokio::time::timeout(REPLY_TIMEOUT, inner.forward(node, peers::TREE, caller, jobs));
    let error = match asking.await.map(peers::ForwardOutcome::into_result) {
        Ok(Ok(tree)) => return tree,
        Ok(Err(problem)) => problem.message,
        Err(_) => "it did not respond".to_owned(),
    };
    let mut tree = NodeTree::default();
    tree.node_id = Some(node);
    name.clone_into(&mut tree.name);
    tree.error = Some(error);
    tree
}

/// Crashes an actor that the caller can see, after recording the request in the audit log.
pub(super) async fn crash(
    inner: &JobServiceInner,
    scope: &TenantScope,
    actor: &str,
) -> Result<ActorRow, UserError> {
    let caller = scope.caller();
    require_role(caller, CallerRole::Operator)?;
    let job_id = actor
        .split([':', '/'])
        .next()
        .and_then(|first| first.parse().ok());
    let (node, row) = find(&cluster_tree(inner, scope, job_id).await?, actor)?;
    let mut asked = AuditedRequest::default();
    if let Some(control) = &inner.control {
        let id = row.id.as_deref().unwrap_or(actor);
        let mut entry = AuditEntry::new((caller, inner.clock.now()), "tree crash", id, AuditEntry::ASKED);
        entry.tenant.clone_from(&row.tenant);
        asked = AuditedRequest::record(Arc::clone(control), entry).await?;
    }
    let crashed = match node.filter(|node| *node != inner.node.id()) {
        Some(node) => inner
            .forward(node, peers::CRASH, caller, &row)
            .await
            .into_result(),
        None => crash_local(inner, caller, &row).await,
    };
    asked.finish(crashed).await.map(|()| row)
}

/// Crashes an actor of this node.
pub(super) async fn crash_local(
    inner: &JobServiceInner,
    caller: &Caller,
    row: &ActorRow,
) -> Result<(), UserError> {
    if inner
        .node
        .crash(row, format!("crashed on request (caller: {})", caller.name))
        .await
    {
        tracing::warn!(actor = row.id, by = caller.name, "crashed an actor on request");
        return Ok(());
    }
    let message = format!(
        "`{}` has no running actor now: it waits, restarts or has ended",
        row.name
    );
    Err(UserError::new(&codes::ACTOR_NOT_FOUND, message))
}

/// Returns the one actor that has this id, name or role, and its node.
fn find(tree: &ActorTree, actor: &str) -> Result<(Option<NodeId>, ActorRow), UserError> {
    let rows = tree
        .nodes
        .iter()
        .flat_map(|node| node.actors.iter().map(|row| (node.node_id, row)));
    let found: Vec<_> = rows
        .filter(|(_, row)| {
            row.id
                .as_ref()
                .is_some_and(|id| id == actor || row.name == actor || row.role.as_deref() == Some(actor))
        })
        .collect();
    match found[..] {
        [(node, row)] => Ok((node, row.clone())),
        [] => Err(UserError::new(
            &codes::ACTOR_NOT_FOUND,
            format!("no actor `{actor}` is in the tree"),
        )),
        _ => {
            let ids: Vec<&str> = found
                .iter()
                .filter_map(|(_, row)| row.id.as_deref())
                .take(LISTED_MAX)
                .collect();
            let message = format!(
                "{} actors are named `{actor}`, such as {}",
                found.len(),
                ids.join(", ")
            );
            Err(UserError::new(&codes::ACTOR_NOT_FOUND, message))
        }
    }
}
