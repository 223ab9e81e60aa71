//! Erasures that a cluster node missed while it was absent. It applies them before it becomes ready.

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::PROMPTS_FORMAT;
use anthill_contracts::ports::cluster::NodeCard;
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::stored;
use anthill_fleet::Roster;
use anthill_signals::base::ErasureFilter;

use super::Collector;
use super::lessons::ErasureStep;
use crate::services::rows;

/// The control space of missed erasures. Older nodes expect a list of strings in each of its rows.
const SPACE: ControlSpace = ControlSpace::Teachers;

/// The number of job IDs that fit in one row.
const JOBS_PER_ROW: usize = 1000;

fn prefix(node: u64) -> String {
    format!("missed/{node:016x}/")
}

/// Whether `card` describes the node with this fleet number or name, and that node runs a version that is new enough to
/// erase all of its copies of the data.
fn can_erase_as(card: &NodeCard, node: u64, name: &str) -> bool {
    // A node that has just started has not published its number yet.
    (card.fleet_number == node || card.fleet_number == 0 && card.name == name)
        && card
            .formats
            .values()
            .any(|format| *format >= PROMPTS_FORMAT.into())
}

impl Collector {
    /// Returns the number and name of each node that is neither live nor revoked. A node on an older version counts as
    /// absent, because it does not erase the receipts of recalls.
    pub(super) async fn absent_nodes(&self) -> Result<Vec<(u64, String)>, UserError> {
        let cluster = &self.arguments.cluster;
        if !cluster.is_shared() {
            return Ok(Vec::new());
        }
        let mut nodes = Roster::load(&*self.arguments.control).await?.members();
        let cards = cluster.cards();
        nodes.retain(|(node, name)| !cards.values().any(|card| can_erase_as(card, *node, name)));
        Ok(nodes)
    }

    /// Stores an erasure for each absent node to apply later.
    pub(super) async fn defer_for_absent_nodes(&self, teachers: &ErasureFilter) -> Result<(), UserError> {
        // A tenant's erasure covers only data up to now, because the tenant may be in use again when the node
        // returns.
        let until = teachers.jobs.is_none().then(|| self.arguments.clock.now().0);
        let jobs: Vec<_> = teachers.jobs.iter().flatten().copied().collect();
        for (node, _) in self.absent_nodes().await? {
            for start in (0..jobs.len().max(1)).step_by(JOBS_PER_ROW) {
                let part = ErasureFilter {
                    tenant: teachers.tenant.clone(),
                    jobs: teachers
                        .jobs
                        .as_ref()
                        .map(|_| jobs[start..].iter().take(JOBS_PER_ROW).copied().collect()),
                    until,
                };
                let json = serde_json::json!(part).to_string();
                let name = format!("{}{}", prefix(node), Digest::of(json.as_bytes()));
                rows::save(&*self.arguments.control, SPACE, &name, 0, &[json]).await?;
            }
        }
        Ok(())
    }

    /// Applies the erasures that this node missed.
    pub(crate) async fn apply_missed_erasures(&self) -> Result<(), UserError> {
        if !self.arguments.cluster.is_shared() {
            return Ok(());
        }
        let control = &*self.arguments.control;
        let missed =
            rows::with_prefix_paged(control, SPACE, &prefix(self.arguments.knowledge_actor.node()), 4)
                .await?;
        if missed.is_empty() {
            return Ok(());
        }
        for row in &missed {
            let [json]: [String; 1] = stored::decode_json("a missed erasure", &row.value)?;
            let teachers: ErasureFilter = stored::decode_json("a missed erasure", json.as_bytes())?;
            for _ in 0..2 * usize::from(teachers.jobs.is_none()) {
                self.collect_programs(false).await?;
            }
            self.run_step(ErasureStep::Erase(teachers)).await?;
        }
        self.run_step(ErasureStep::Clear(None)).await?;
        for row in missed {
            control.remove(SPACE, row.name, row.version).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
