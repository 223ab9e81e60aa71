//! Conversions between the rows of the ownership tables and the types of the port.

use std::fmt::Display;

use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Assignment, ClusterPollResult, CommandId, Heartbeat, NodeCard, Resources,
};
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::store::StoreError;
use tokio_postgres::Row;

use crate::columns::to_array;

pub(super) fn node_id_param(node_id: NodeId) -> Vec<u8> {
    node_id.as_bytes().to_vec()
}

/// Encodes each resource as a JSON string, so that it contains neither NUL nor a line break.
pub(super) fn encode_resources(resources: &Resources) -> Vec<String> {
    let quoted = |name: &String| serde_json::Value::from(name.as_str()).to_string();
    resources.iter().map(quoted).collect()
}

pub(super) fn card_text(card: &NodeCard) -> String {
    serde_json::to_string(card).expect("a card is JSON")
}

pub(super) fn read_card(row: &Row) -> Result<(NodeId, NodeCard), StoreError> {
    let card = serde_json::from_str(row.get("card")).map_err(corrupt)?;
    Ok((NodeId::from_bytes(to_array(row.get("node_id"))?), card))
}

pub(super) fn read_needs(row: &Row) -> Result<Resources, StoreError> {
    let quoted = row.get::<_, Vec<&str>>("needs").into_iter();
    quoted
        .map(|name| serde_json::from_str::<String>(name).map_err(corrupt))
        .collect()
}

/// Reads a row of `anthill.jobs`. A row of `NULL`s means that the calling node has departed.
pub(super) fn read_assignment(row: &Row) -> Result<Assignment, StoreError> {
    let job_id = row
        .get::<_, Option<&[u8]>>("job_id")
        .ok_or(StoreError::LeaseLost)?;
    let owner = row.get::<_, Option<&[u8]>>("owner").map(to_array).transpose()?;
    Ok(Assignment {
        job_id: JobId::from_bytes(to_array(job_id)?),
        tenant: row.get::<_, String>("tenant").try_into().map_err(corrupt)?,
        owner: owner.map(NodeId::from_bytes),
        wake_at: row
            .get::<_, Option<i64>>("wake_at")
            .map(|at| Timestamp(at.cast_unsigned())),
        needs: read_needs(row)?,
        deaths: row.get::<_, i32>("deaths").cast_unsigned(),
        progress: row.get::<_, i64>("progress").cast_unsigned(),
    })
}

/// Decodes the rows of a poll, which are sorted by their `numbers` column.
pub(super) fn read_poll_result(rows: &[Row]) -> Result<ClusterPollResult, StoreError> {
    let mut polled = ClusterPollResult::default();
    for row in rows {
        let key: &[u8] = row.get("key");
        let numbers = row
            .get::<_, Vec<i64>>("numbers")
            .into_iter()
            .map(i64::cast_unsigned);
        match (row.get("kind"), numbers.collect::<Vec<_>>().as_slice()) {
            ("node", &[rank, renewals, applied, jobs, card_version]) => polled.nodes.push(Heartbeat {
                node_id: NodeId::from_bytes(to_array(key)?),
                rank,
                renewals,
                applied,
                jobs,
                card_version,
            }),
            ("version", &[version]) => {
                let space = ControlSpace::ALL
                    .into_iter()
                    .find(|space| space.as_str().as_bytes() == key);
                // A newer anthill version may watch spaces that this node does not know, and waits for it to
                // confirm their versions too, so record them under `Settings`.
                polled
                    .versions
                    .insert(space.unwrap_or(ControlSpace::Settings), version);
            }
            ("command", _) => polled.commands.push(CommandId(to_array(key)?)),
            (_, numbers) => polled.next_wake = numbers.first().copied().map(Timestamp),
        }
    }
    Ok(polled)
}

fn corrupt(error: impl Display) -> StoreError {
    let detail = format!("a row of the cluster's tables is invalid: {error}");
    StoreError::Corrupt { detail }
}
