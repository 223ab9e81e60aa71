//! The lessons of people's verdicts, and the facts by which the nodes of a cluster learn of each other's verdicts.

use anthill_contracts::id::{ReceiptId, SignalId};
use anthill_contracts::knowledge::external::Proposed;
use anthill_contracts::knowledge::signal::{
    BundleClass, Origin, Polarity, Proposal, Receipt, SignalBody, Trigger, Visibility,
};

use super::{Contribution, KnowledgeBase, Refusal};
use crate::beliefs::pins;
use crate::choice::hygiene;
use crate::facts::fact::{Fact, Other};
use crate::facts::replica::notes::REVISION;

/// The source of lessons that are made from verdicts.
const VERDICT_SOURCE: &str = "verdict";

impl KnowledgeBase {
    /// Adds the lesson of a verdict, redacted, and returns it with the facts to store.
    pub fn add_verdict_lesson(
        &mut self,
        receipt: &Receipt,
        text: &str,
        share: Visibility,
        now: u64,
    ) -> Result<(Proposed, Vec<Fact>), Refusal> {
        let text = hygiene::lesson(text)?;
        let contribution = Contribution {
            scope: receipt.scope.clone(),
            proposal: Proposal {
                polarity: Polarity::Do,
                body: SignalBody::Text { text: text.clone() },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: VERDICT_SOURCE.to_owned(),
            },
            tenant: Origin::tenant_number(&receipt.tenant),
            share,
            born_in: Some(receipt.job_id),
            bundle: BundleClass::default(),
        };
        let mut taken = self.contribute(&contribution, now)?;
        let tenant = contribution.tenant;
        // The node that removed this lesson may have a clock that is ahead.
        let at = self
            .held
            .replica
            .evicted_at(taken.signal, tenant)
            .map_or(now, |at| now.max(at + 1));
        let task = self.held.linkable_task(receipt, taken.signal, share);
        taken
            .facts
            .extend(self.link_task(taken.signal, tenant, receipt.job_id, task, at));
        taken.facts.extend(self.mark_checked(taken.signal, tenant, at));
        let lesson = Proposed {
            id: taken.signal,
            text,
            new: taken.is_new,
            revoked: taken.is_revoked,
        };
        Ok((lesson, taken.facts))
    }

    /// Unlinks the lesson of a replaced verdict from its task, and evicts it if nothing else teaches it. A revoked lesson could not
    /// be taught again.
    pub fn remove_verdict_lesson(&mut self, receipt: &Receipt, lesson: SignalId, now: u64) -> Vec<Fact> {
        let tenant = Origin::tenant_number(&receipt.tenant);
        let mut facts = self.unlink_task(lesson, tenant, receipt.task_text().unwrap_or_default(), now);
        let replica = &self.held.replica;
        let is_of_verdicts = replica
            .claims(lesson)
            .all(|claim| claim.author.tenant != tenant || claim.source == VERDICT_SOURCE);
        if is_of_verdicts
            && self.held.is_in_use(lesson, tenant)
            && self.task_count(lesson, tenant) == 0
            && !pins::is_pinned(replica, tenant, lesson)
        {
            facts.extend(self.held.evict(lesson, tenant, now));
        }
        facts
    }

    /// Publishes this node's revised conclusion of a run.
    pub fn publish_revision(&mut self, receipt: &Receipt, content: Vec<u8>, now: u64) -> Option<Fact> {
        let (writer, replica) = self.held.writer_for(Origin::tenant_number(&receipt.tenant));
        writer.other(replica, revision(receipt.receipt_id, content), now)
    }

    /// Returns the revised conclusions of a run, each with the number of its node.
    pub fn revisions(&self, receipt: &Receipt) -> impl Iterator<Item = (u64, &[u8])> {
        let tenant = Origin::tenant_number(&receipt.tenant);
        let replica = &self.held.replica;
        replica
            .others_named(revision(receipt.receipt_id, Vec::new()).id())
            .filter(move |(origin, _)| origin.tenant == tenant && !replica.is_revoked(*origin))
            .map(|(origin, other)| (origin.node, other.content.as_slice()))
    }

    /// Returns the runs whose conclusions other nodes have revised.
    pub fn revised_elsewhere(&self) -> impl Iterator<Item = ReceiptId> {
        let revisions = self.held.replica.others(REVISION);
        revisions
            .filter(|(origin, _)| origin.node != self.held.node)
            .filter_map(|(_, other)| revised_run(other))
    }
}

/// Returns the run of a fact, if the fact is a revised conclusion.
pub fn revised_run(fact: &Other) -> Option<ReceiptId> {
    let key = fact.key.as_slice().try_into().ok()?;
    (fact.kind == REVISION).then(|| ReceiptId::from_bytes(key))
}

fn revision(run: ReceiptId, content: Vec<u8>) -> Other {
    Other {
        kind: REVISION,
        at: 0,
        about: None,
        key: run.as_bytes().to_vec(),
        content,
    }
}
