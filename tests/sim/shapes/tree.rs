//! The child jobs of a history. Each has its own node, which crashes independently, and receives its parent's orders
//! late and repeatedly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::store::JobStatus;
use anthill_supervisors::lead::machine::{ChildOrder, ChildReport, JobRequest, LeadInput};

use super::world::{Event, World};
use crate::oracle::{Breach, ensure};

const TICK_MS: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Tree {
    children: BTreeMap<JobId, (TaskId, World)>,
    /// The current order of each run that the parent's lead follows, and the length of the journal that it has been told of.
    pub(super) links: BTreeMap<(JobId, u64), (Arc<ChildOrder>, u64)>,
    sent: Vec<Arc<ChildOrder>>,
}

impl World {
    pub(super) fn link(&mut self, order: Arc<ChildOrder>) {
        if self.tree.sent.is_empty() {
            self.schedule.after(TICK_MS, (0, Event::Tick));
        }
        self.tree.sent.push(Arc::clone(&order));
        self.tree.links.insert((order.job_id, order.after), (order, 0));
    }

    pub(super) fn tick(&mut self) -> Result<(), Breach> {
        self.schedule.after(TICK_MS, (0, Event::Tick));
        let mut orders: Vec<_> = self
            .tree
            .links
            .values()
            .map(|(order, _)| Arc::clone(order))
            .collect();
        orders.push(Arc::clone(&self.tree.sent[self.dice.index(self.tree.sent.len())]));
        for order in orders {
            if self.dice.one_in(3) {
                self.deliver(&order)?;
            }
        }
        for (_, child) in self
            .tree
            .children
            .values_mut()
            .filter(|(_, child)| child.lead.is_some())
        {
            child.advance()?;
            self.blobs.extend(child.blobs.clone());
        }
        for (run, (order, seen)) in std::mem::take(&mut self.tree.links) {
            let child = self
                .tree
                .children
                .get(&order.job_id)
                .map(|(_, child)| (&child.oracle.job, child.frames));
            let report = child
                .filter(|(_, frames)| *frames > seen)
                .map(|(child, seq)| ChildReport::new(&order, child, seq, true));
            let is_exhausted =
                child.is_some_and(|(job, _)| matches!(job.reason, Some(ReasonCode::BudgetExhausted(_))));
            self.oracle.note_if(is_exhausted, "child out of budget");
            if !report.as_ref().is_some_and(ChildReport::is_final) {
                self.tree
                    .links
                    .insert(run, (order, child.map_or(0, |(_, frames)| frames)));
            }
            if let Some(report) = report {
                self.input_after(0, LeadInput::Child(Box::new(report)));
            }
        }
        Ok(())
    }

    /// Does what a node's host does.
    fn deliver(&mut self, order: &ChildOrder) -> Result<(), Breach> {
        if !self.tree.children.contains_key(&order.job_id) {
            let child = self.child(order)?;
            self.tree.children.insert(order.job_id, (order.task_id, child));
        }
        let (_, child) = self.tree.children.get_mut(&order.job_id).expect("it exists");
        if !order.is_run_open(child.frames, child.oracle.job.status, child.oracle.job.reason) {
            return Ok(());
        }
        if child.lead.is_none() {
            child.begin(order.limits.filter(|_| child.frames == order.after))?;
        }
        child.feed(match order.limits {
            None => LeadInput::Cancel,
            Some(_) if order.pauses => LeadInput::Request(JobRequest::PauseWithParent),
            Some(_) => LeadInput::Request(JobRequest::Relayed(order.answers.clone())),
        })
    }

    /// Runs a child for one tick.
    fn advance(&mut self) -> Result<(), Breach> {
        self.schedule.after(TICK_MS, (0, Event::Tick));
        while let Some((_, (epoch, event))) = self.schedule.next()
            && !matches!(event, Event::Tick)
        {
            if epoch == self.epoch && self.lead.is_some() {
                self.handle(event)?;
            }
        }
        Ok(())
    }

    pub(super) fn conclude_tree(&mut self) -> Result<(), Breach> {
        let log = self
            .oracle
            .job
            .shared
            .named
            .get("log")
            .map_or_default(|log| log.text.clone());
        let entries: BTreeSet<&str> = log.lines().collect();
        ensure(
            entries.len() == log.lines().count(),
            "no entry is appended twice",
            || log.clone(),
        )?;
        self.oracle.note_if(!entries.is_empty(), "entry appended");
        for (job_id, (task_id, child)) in &self.tree.children {
            let job = &child.oracle.job;
            ensure(
                job.status.is_terminal() || !self.oracle.job.status.is_terminal(),
                "no child outlives its parent",
                || job_id.to_string(),
            )?;
            for (scribe, task) in job.tasks.iter().filter(|(task_id, _)| {
                job.node_of(**task_id)
                    .is_some_and(|(_, node)| node.role.as_deref() == Some("scribe"))
            }) {
                ensure(
                    task.status != TaskStatus::Succeeded || entries.contains(&*scribe.to_string()),
                    "no entry is lost",
                    || scribe.to_string(),
                )?;
            }
            self.oracle.bill(*task_id, child.oracle.billed.values().sum());
            self.oracle
                .note_if(job.status == JobStatus::Succeeded, "child succeeded");
            self.oracle
                .note_if(job.status == JobStatus::Cancelled, "child cancelled");
            self.oracle
                .note_if(*job_id == JobId::child(*task_id, 1), "child restarted");
        }
        Ok(())
    }
}
