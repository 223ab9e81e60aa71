//! Lessons from human verdicts, and the facts that share verdicts between the nodes of a cluster.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ReceiptId, SignalId, TenantId};
use anthill_contracts::knowledge::external::AcceptedLesson;
use anthill_contracts::knowledge::signal::{
    BundleClass, EXAMPLE_PREFIX, FactOrigin, Polarity, Proposal, Receipt, Signal, SignalBody, Trigger,
    Visibility,
};

use super::{Contribution, KnowledgeBase, SignalRejection};
use crate::beliefs::pins;
use crate::choice::sanitize::{self, PRIVATE_PREFIX, parse_right_answer};
use crate::facts::fact::{ExtensionFact, Fact};
use crate::facts::replica::notes::{self, REVISION};

/// The source of lessons that come from verdicts.
pub const VERDICT_SOURCE: &str = "verdict";

impl KnowledgeBase {
    /// Adds the lesson of a verdict, redacted, and returns it with the facts to store.
    pub fn add_verdict_lesson(
        &mut self,
        receipt: &Receipt,
        text: &str,
        share: Visibility,
        now: u64,
    ) -> Result<(AcceptedLesson, Vec<Fact>), SignalRejection> {
        let text = verdict_text(receipt, text, share)?;
        let contribution = Contribution {
            scope: receipt.scope.clone(),
            proposal: Proposal {
                polarity: Polarity::Do,
                body: SignalBody::Text { text: text.clone() },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: VERDICT_SOURCE.to_owned(),
            },
            tenant: FactOrigin::tenant_number(&receipt.tenant),
            share,
            born_in: Some(receipt.job_id),
            bundle: BundleClass::default(),
        };
        let taken = self.contribute(&contribution, now)?;
        let id = taken.signal;
        let mut facts = taken.facts;
        let tenant = contribution.tenant;
        let at = self.time_after_eviction(id, tenant, now);
        let task = self.store.linkable_task(receipt, id, share);
        let link = self.link_task(id, tenant, receipt.job_id, task, at);
        let is_new_task = !link.is_empty();
        facts.extend(link);
        facts.extend(self.mark_checked(id, tenant, at));
        if is_new_task && self.is_verdict_only(id, tenant) && self.is_quarantined(id, tenant, now) {
            facts.extend(self.reset_evidence(&contribution, id, at)?);
        }
        // An earlier job may have run the same task and recorded a different right answer.
        if parse_right_answer(&text).is_some() {
            for other in receipt.exposures.iter().filter(|other| other.signal != id) {
                if other.body.text().and_then(parse_right_answer).is_some() {
                    facts.extend(self.remove_verdict_lesson(receipt, other.signal, now));
                }
            }
        }
        let lesson = AcceptedLesson {
            id,
            text,
            new: taken.is_new,
            revoked: taken.is_revoked || self.is_quarantined(id, tenant, now),
        };
        Ok((lesson, facts))
    }

    /// Discards a lesson's evidence but retains its task links. This is needed because all tasks with the same answer share
    /// one lesson, so quarantining that lesson would hide every later correction to the answer.
    fn reset_evidence(
        &mut self,
        lesson: &Contribution,
        id: SignalId,
        now: u64,
    ) -> Result<Vec<Fact>, SignalRejection> {
        let tenant = lesson.tenant;
        let links = notes::for_lesson(&self.store.replica, notes::TASK, id, tenant);
        let links: Vec<ExtensionFact> = links.filter(|note| !note.content.is_empty()).cloned().collect();
        let mut facts = Vec::from_iter(self.store.evict(id, tenant, now));
        facts.extend(self.contribute(lesson, now)?.facts);
        let at = self.time_after_eviction(id, tenant, now);
        facts.extend(
            links
                .into_iter()
                .filter_map(|note| self.store.write_note(tenant, note, at)),
        );
        self.store.reindex(id);
        Ok(facts)
    }

    /// Returns a time after the latest eviction of a lesson. `now` may be too early, because the evicting node's clock may
    /// be ahead.
    fn time_after_eviction(&self, lesson: SignalId, tenant: u128, now: u64) -> u64 {
        let evicted = self.store.replica.evicted_at(lesson, tenant);
        evicted.map_or(now, |at| now.max(at + 1))
    }

    /// Returns whether a lesson is in use only because of verdicts.
    fn is_verdict_only(&self, lesson: SignalId, tenant: u128) -> bool {
        let replica = &self.store.replica;
        let mut claims = replica.claims(lesson);
        claims.all(|claim| claim.author.tenant != tenant || claim.source == VERDICT_SOURCE)
            && self.store.is_in_use(lesson, tenant)
            && !pins::is_pinned(replica, tenant, lesson)
    }

    /// Unlinks the lesson of a replaced verdict from its task, and evicts the lesson if nothing else teaches it. The lesson
    /// is not revoked, because a revoked lesson cannot be taught again.
    pub fn remove_verdict_lesson(&mut self, receipt: &Receipt, lesson: SignalId, now: u64) -> Vec<Fact> {
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let mut facts = self.unlink_task(lesson, tenant, receipt.task_text().unwrap_or_default(), now);
        if self.is_verdict_only(lesson, tenant) && self.task_count(lesson, tenant) == 0 {
            facts.extend(self.store.evict(lesson, tenant, now));
        }
        facts
    }

    /// Evicts the examples that show the answer of a run that a person has rejected.
    pub fn remove_examples(&mut self, receipt: &Receipt, now: u64) -> Vec<Fact> {
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let replica = &self.store.replica;
        let is_of_run = |id: &SignalId| {
            let is_example = |lesson: &Signal| {
                lesson.polarity == Polarity::Do
                    && lesson
                        .body
                        .text()
                        .is_some_and(|text| text.starts_with(EXAMPLE_PREFIX))
            };
            let mut tasks =
                notes::for_lesson(replica, notes::TASK, *id, tenant).filter_map(notes::decode_task);
            replica.signal(*id).is_some_and(|lesson| is_example(lesson))
                && !pins::is_pinned(replica, tenant, *id)
                && tasks.any(|(_, task)| Some(task) == receipt.task_text().map(str::trim))
        };
        let examples: Vec<SignalId> = replica.proposed_by(receipt.job_id).filter(is_of_run).collect();
        examples
            .into_iter()
            .filter_map(|id| self.store.evict(id, tenant, now))
            .collect()
    }

    /// Records that a person has rejected work that used this model reply.
    pub fn reject_reply(&mut self, tenant: u128, reply: Digest, now: u64) -> Option<Fact> {
        self.store.write_note(tenant, rejected_reply_note(reply), now)
    }

    /// Returns the latest time at which a person rejected work that used this model reply.
    pub fn reply_rejected_at(&self, tenant: u128, reply: Digest) -> Option<u64> {
        let notes = self
            .store
            .replica
            .extensions_by_id(rejected_reply_note(reply).id());
        let own = notes.filter(|(origin, _)| origin.tenant == tenant);
        own.map(|(_, note)| note.at).max()
    }

    /// Returns the right answer that a lesson states, unless it was revoked.
    pub fn right_answer(&self, lesson: SignalId) -> Option<&str> {
        let signal = self.store.replica.signal(lesson)?;
        parse_right_answer(signal.body.text()?).filter(|_| !self.store.replica.is_signal_revoked(lesson))
    }

    /// Publishes this node's revised outcome of a run.
    pub fn publish_revision(&mut self, receipt: &Receipt, content: Vec<u8>, now: u64) -> Option<Fact> {
        let (writer, replica) = self.store.writer_for(FactOrigin::tenant_number(&receipt.tenant));
        writer.write_extension(replica, revision_note(receipt.receipt_id, content), now)
    }

    /// Returns the revised outcomes of a run, each with the numeric ID of the node that revised it.
    pub fn revisions(
        &self,
        tenant: &TenantId,
        run: ReceiptId,
    ) -> impl Iterator<Item = (u64, &[u8])> + use<'_> {
        let tenant = FactOrigin::tenant_number(tenant);
        let replica = &self.store.replica;
        replica
            .extensions_by_id(revision_note(run, Vec::new()).id())
            .filter(move |(origin, _)| origin.tenant == tenant && !replica.is_revoked(*origin))
            .map(|(origin, other)| (origin.node, other.content.as_slice()))
    }

    /// Returns the runs whose outcomes other nodes have revised.
    pub fn revised_elsewhere(&self) -> impl Iterator<Item = ReceiptId> {
        let revisions = self.store.replica.extensions(REVISION);
        revisions
            .filter(|(origin, _)| origin.node != self.store.node)
            .filter_map(|(_, other)| revised_run(other))
    }
}

/// Returns the text to store for a verdict. Rejects a right answer if sanitizing would alter it, or if its task has no words
/// by which a search could find it.
fn verdict_text(receipt: &Receipt, text: &str, share: Visibility) -> Result<String, SignalRejection> {
    let masked = sanitize::clean_lesson(text)?;
    if let Some(answer) = parse_right_answer(&masked) {
        if masked != text.trim() {
            return Err(SignalRejection::new(format!(
                "the answer would be stored as `{answer}`; use a name in place of the address, number or secret"
            )));
        }
        if !receipt
            .task_text()
            .is_some_and(|task| task.contains(char::is_alphanumeric))
        {
            return Err(SignalRejection::new(
                "this run has no stored task with words, by which its answer could be found; give a comment instead",
            ));
        }
    }
    Ok(match share {
        Visibility::Private => format!("{PRIVATE_PREFIX}{masked}"),
        _ => masked,
    })
}

/// Returns the run that a fact is about, if the fact is a revised outcome.
pub fn revised_run(fact: &ExtensionFact) -> Option<ReceiptId> {
    let key = fact.key.as_slice().try_into().ok()?;
    (fact.kind == REVISION).then(|| ReceiptId::from_bytes(key))
}

fn revision_note(run: ReceiptId, content: Vec<u8>) -> ExtensionFact {
    notes::new_keyed(REVISION, run.as_bytes().to_vec(), content)
}

fn rejected_reply_note(reply: Digest) -> ExtensionFact {
    notes::new_keyed(notes::REJECTED_REPLY, reply.as_bytes().to_vec(), vec![1])
}
