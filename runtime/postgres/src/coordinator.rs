//! Node leases, job owners and commands. The functions that these statements call are in `schema/`.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Acquisition, AcquisitionOutcome, Assignment, ClusterCommand, ClusterPollResult, CommandId, Coordinator,
    Departure, JobClaimRequest, NodeCard, Poll, Resources, StoreFuture, TenantQueue,
};
use anthill_contracts::ports::store::StoreError;
use anthill_store::ownership::{is_blank, normalize_assignments};
use tokio::sync::Mutex;

use crate::columns::{array_param, bigint, read_u64, single_row, to_array};
use crate::database::Database;
use crate::parameter::Parameter;

mod rows;

use rows::{card_text, encode_resources, node_id_param, read_assignment};

/// Updates the assignments of the jobs that a node owns. It also locks listed jobs that have other owners, so that a retry
/// waits for replication as the first attempt did. It deletes the row of a rejected submission, which has no journal.
const ASSIGN: &str = "
    WITH held AS MATERIALIZED (
        SELECT job_id, owner, epoch FROM anthill.jobs WHERE job_id = ANY ($2) AND anthill.limit_lock_waits('5s')
        ORDER BY job_id FOR NO KEY UPDATE
    ), r AS (
        SELECT r.*, epoch = 0 AND r.owner IS NULL AND wake_at IS NULL AND deaths = 0 AS is_void
        FROM held JOIN unnest($2, $3, $4, $5, $6, $7, $8) r (job_id, tenant, owner, wake_at, needs, deaths, progress) USING (job_id)
        WHERE held.owner = $1
    ), void AS (
        DELETE FROM anthill.jobs WHERE job_id = ANY (ARRAY(SELECT job_id FROM r WHERE is_void))
    )
    UPDATE anthill.jobs j
    SET tenant = r.tenant, owner = r.owner, wake_at = r.wake_at, needs = string_to_array(r.needs, E'\\n'), deaths = r.deaths,
        progress = r.progress, claim = NULL
    FROM r WHERE j.job_id = r.job_id AND NOT is_void";

const SEND: &str = "
    INSERT INTO anthill.commands AS c (id, sender, recipient, topic, body, reply)
    SELECT $1, $2, $3, $4, $5, $6 WHERE anthill.hold_node($2)
    ON CONFLICT (id) DO UPDATE SET topic = c.topic";

/// The coordinator of one node.
#[derive(Clone)]
pub struct PgCoordinator {
    database: Database,
    /// Dedicated connections for polls, which must not queue behind other statements.
    polling: Database,
    /// For each node, the sequence number of its last claim whose outcome is known. A failed claim is retried
    /// under the same number.
    claims: Arc<Mutex<BTreeMap<NodeId, i64>>>,
}

impl PgCoordinator {
    /// Creates a coordinator. Its calls wait out a database outage if `database` came from `Database::patient`. Polls are
    /// never retried.
    pub fn new(database: &Database) -> Self {
        Self {
            database: database.clone(),
            polling: database.with_reserved_pool(),
            claims: Arc::default(),
        }
    }

    /// Returns a copy of this coordinator that uses another handle to the same database.
    #[must_use]
    pub fn with_database(&self, database: &Database) -> Self {
        Self {
            database: database.clone(),
            ..self.clone()
        }
    }

    /// Runs a statement that changes one row only if the calling node is still live. Returns `LeaseLost` if no row changed.
    async fn execute_if_live(&self, sql: &str, parameters: &[&dyn Parameter]) -> Result<(), StoreError> {
        match self.database.execute(sql, parameters).await? {
            0 => Err(StoreError::LeaseLost),
            _ => Ok(()),
        }
    }

    async fn query_assignments(
        &self,
        sql: &str,
        parameters: &[&dyn Parameter],
    ) -> Result<Vec<Assignment>, StoreError> {
        self.database
            .query(sql, parameters)
            .await?
            .iter()
            .map(read_assignment)
            .collect()
    }
}

impl Coordinator for PgCoordinator {
    fn join(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "SELECT 1 WHERE anthill.join_node($1, $2)";
            self.execute_if_live(sql, &[&node_id_param(node_id), &card_text(&card)])
                .await
        })
    }

    fn update_card(&self, node_id: NodeId, card: NodeCard) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql =
                "UPDATE anthill.nodes SET card = $2, card_version = card_version + 1 WHERE node_id = $1";
            self.execute_if_live(sql, &[&node_id_param(node_id), &card_text(&card)])
                .await
        })
    }

    fn cards(&self) -> StoreFuture<'_, BTreeMap<NodeId, NodeCard>> {
        Box::pin(async {
            let rows = self
                .polling
                .query("SELECT node_id, card FROM anthill.nodes", &[])
                .await?;
            rows.iter().map(rows::read_card).collect()
        })
    }

    fn poll(&self, poll: Poll) -> StoreFuture<'_, ClusterPollResult> {
        Box::pin(async move {
            let applied = poll.renewal.map(|renewal| bigint(renewal.applied));
            let jobs = poll.renewal.map(|renewal| bigint(renewal.jobs));
            let mut connection = self.polling.connection().await?;
            rows::read_poll_result(
                &connection
                    .query(
                        "SELECT * FROM anthill.poll($1, $2, $3)",
                        &[&node_id_param(poll.node_id), &applied, &jobs],
                    )
                    .await?,
            )
        })
    }

    fn depart(&self, node_id: NodeId, departure: Departure) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let observed = match departure {
                Departure::Left => None,
                Departure::Expired { renewals } => Some(bigint(renewals)),
            };
            let sql = "SELECT 1 WHERE anthill.depart($1, $2)";
            Ok(self
                .database
                .execute(sql, &[&node_id_param(node_id), &observed])
                .await?
                > 0)
        })
    }

    fn acquire(&self, acquisition: Acquisition) -> StoreFuture<'_, AcquisitionOutcome> {
        Box::pin(async move {
            let parameters: [&dyn Parameter; _] = [
                &node_id_param(acquisition.node_id),
                &acquisition.job_id.as_bytes().as_slice(),
                &acquisition.tenant.as_str(),
                &acquisition.tenant_jobs_max.map(bigint),
            ];
            let mut rows = self
                .query_assignments("SELECT * FROM anthill.acquire($1, $2, $3, $4)", &parameters)
                .await?;
            Ok(match rows.pop() {
                None => AcquisitionOutcome::TenantFull,
                Some(Assignment {
                    owner: Some(owner), ..
                }) if owner != acquisition.node_id => AcquisitionOutcome::Owned(owner),
                Some(row) => AcquisitionOutcome::Granted(row),
            })
        })
    }

    fn unclaimed(&self, now: Timestamp) -> StoreFuture<'_, BTreeMap<Resources, u64>> {
        Box::pin(async move {
            let sql = "SELECT needs, count(*) FROM anthill.jobs WHERE wake_at <= $1 GROUP BY needs";
            let found = self.database.query(sql, &[&bigint(now.0)]).await?;
            let counts = found
                .iter()
                .map(|row| Ok((rows::read_needs(row)?, row.get::<_, i64>("count").cast_unsigned())));
            counts.collect()
        })
    }

    fn unclaimed_with(&self, needs: Resources, now: Timestamp) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(async move {
            let sql = "SELECT * FROM anthill.jobs WHERE wake_at <= $1 AND needs = $2";
            self.query_assignments(sql, &[&bigint(now.0), &encode_resources(&needs)])
                .await
        })
    }

    fn queue(&self, tenant: TenantId, now: Timestamp) -> StoreFuture<'_, TenantQueue> {
        Box::pin(async move {
            let sql = "SELECT anthill.slots_taken($1),
                           (SELECT count(*) FROM anthill.jobs WHERE tenant = $1 AND wake_at <= $2),
                           (SELECT job_id FROM anthill.jobs WHERE tenant = $1 AND wake_at <= $2 ORDER BY wake_at, job_id LIMIT 1)";
            let rows = self
                .database
                .query(sql, &[&tenant.as_str(), &bigint(now.0)])
                .await?;
            let count = |index| usize::try_from(read_u64(single_row(&rows), index)).unwrap_or(usize::MAX);
            let first = single_row(&rows)
                .get::<_, Option<&[u8]>>(2)
                .map(to_array)
                .transpose()?;
            Ok(TenantQueue {
                running: count(0),
                waiting: count(1),
                first: first.map(JobId::from_bytes),
            })
        })
    }

    fn claim(&self, claim: JobClaimRequest) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(async move {
            let mut claims = self.claims.lock().await;
            let last = claims.entry(claim.node_id).or_default();
            let limits = claim.tenant_jobs_max.iter();
            let (tenants, limits): (Vec<_>, Vec<_>) = limits
                .map(|(tenant, most)| (tenant.as_str(), bigint(*most)))
                .unzip();
            let parameters: [&dyn Parameter; _] = [
                &node_id_param(claim.node_id),
                &(*last + 1),
                &bigint(claim.now.0),
                &encode_resources(&claim.offers),
                &bigint(claim.jobs_max),
                &tenants,
                &limits,
            ];
            let sql = "SELECT * FROM anthill.claim($1, $2, $3, $4, $5, $6, $7)";
            let rows = self.query_assignments(sql, &parameters).await?;
            *last += 1;
            Ok(rows)
        })
    }

    fn assign(&self, node_id: NodeId, rows: Vec<Assignment>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let rows = normalize_assignments(node_id, rows);
            let parameters: [&dyn Parameter; _] = [
                &node_id_param(node_id),
                &array_param(&rows, |row| row.job_id.as_bytes().as_slice()),
                &array_param(&rows, |row| row.tenant.as_str()),
                &array_param(&rows, |row| row.owner.map(node_id_param)),
                &array_param(&rows, |row| row.wake_at.map(|wake_at| bigint(wake_at.0))),
                &array_param(&rows, |row| encode_resources(&row.needs).join("\n")),
                &array_param(&rows, |row| i32::try_from(row.deaths).unwrap_or(i32::MAX)),
                &array_param(&rows, |row| row.progress.cast_signed()),
            ];
            self.database.execute(ASSIGN, &parameters).await.map(drop)
        })
    }

    fn assignments(&self, jobs: Vec<JobId>) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(async move {
            let ids: Vec<_> = jobs.iter().map(|job_id| job_id.as_bytes().as_slice()).collect();
            let sql = "SELECT * FROM anthill.jobs WHERE job_id = ANY ($1) AND tenant IS NOT NULL";
            let mut rows = self.query_assignments(sql, &[&ids]).await?;
            rows.retain(|row| !is_blank(row));
            Ok(rows)
        })
    }

    fn owned(&self) -> StoreFuture<'_, Vec<Assignment>> {
        Box::pin(self.query_assignments("SELECT * FROM anthill.jobs WHERE owner IS NOT NULL", &[]))
    }

    fn send(&self, command: ClusterCommand) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let parameters: [&dyn Parameter; _] = [
                &command.id.0.as_slice(),
                &node_id_param(command.from),
                &node_id_param(command.to),
                &command.topic,
                &command.body,
                &command.reply,
            ];
            self.execute_if_live(SEND, &parameters).await
        })
    }

    fn commands(&self, ids: Vec<CommandId>) -> StoreFuture<'_, Vec<ClusterCommand>> {
        Box::pin(async move {
            let ids: Vec<_> = ids.iter().map(|id| id.0.as_slice()).collect();
            let sql = "SELECT * FROM anthill.commands WHERE id = ANY ($1) ORDER BY position";
            let rows = self.database.query(sql, &[&ids]).await?;
            let commands = rows.iter().map(|row| {
                Ok(ClusterCommand {
                    id: CommandId(to_array(row.get("id"))?),
                    from: NodeId::from_bytes(to_array(row.get("sender"))?),
                    to: NodeId::from_bytes(to_array(row.get("recipient"))?),
                    topic: row.get("topic"),
                    body: row.get("body"),
                    reply: row.get("reply"),
                })
            });
            commands.collect()
        })
    }

    fn reply(&self, id: CommandId, reply: Vec<u8>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "UPDATE anthill.commands SET reply = coalesce(reply, $2) WHERE id = $1";
            self.database
                .execute(sql, &[&id.0.as_slice(), &reply])
                .await
                .map(drop)
        })
    }

    fn forget(&self, id: CommandId) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let sql = "DELETE FROM anthill.commands WHERE id = $1";
            self.database.execute(sql, &[&id.0.as_slice()]).await.map(drop)
        })
    }
}

#[cfg(test)]
mod tests;
