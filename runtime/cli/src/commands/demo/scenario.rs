//! Runs the demo's two jobs, injects its faults, and reports what the journals and the nodes show.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::actor_tree::{ActorRow, NodeTree};
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::services::{CallerServices, Submission};
use anthill_contracts::ports::store::JobStatus;

use super::demo_error;
use super::nodes::DemoNode;
use super::screen::DemoScreen;
use super::servers::SharedCounts;
use crate::console::CommandFailure;
use crate::display;

/// The interval at which the nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// The time that a killed node stays down, long enough for the user to notice.
const DOWNTIME: Duration = Duration::from_millis(1500);

/// The maximum number of polls while waiting for the second node to receive the lessons.
const GOSSIP_POLLS_MAX: u32 = 100;

pub(super) struct DemoScenario<'a> {
    screen: DemoScreen<'a>,
    counts: Arc<SharedCounts>,
    /// Keys of the one-time actions and messages that have already happened.
    milestones: BTreeSet<String>,
}

/// A running job, and the next frame to read from its journal.
struct DemoJob {
    job_id: JobId,
    /// The index of the job's node.
    node: usize,
    next_seq: u64,
}

impl<'a> DemoScenario<'a> {
    pub(super) fn new(screen: DemoScreen<'a>, counts: Arc<SharedCounts>) -> Self {
        Self {
            screen,
            counts,
            milestones: BTreeSet::new(),
        }
    }

    pub(super) async fn play(
        mut self,
        nodes: &mut [DemoNode; 2],
        [first, second]: [JobSpec; 2],
    ) -> Result<(), CommandFailure> {
        self.screen.print_paragraph(
            "demo",
            "Two real nodes answer support tickets. The model is a stand-in that reads only its request. Only the faults are staged.",
        )?;
        DemoNode::start_fleet(nodes).await?;
        self.screen.print_paragraph(
            "node one",
            "A lead reads Monday's tickets and delegates them to its sub-leads.",
        )?;
        let job_id = self.run_job(nodes, 0, first).await?;
        self.wait_for_gossip(nodes, job_id).await?;
        self.screen.print_paragraph(
            "node two",
            "A new team, with the same prompts, takes Tuesday's tickets.",
        )?;
        let job_id = self.run_job(nodes, 1, second).await?;
        let used = node_client(&nodes[1])?.jobs.lessons(job_id).await?.used;
        let received = used.iter().filter(|lesson| lesson.node.is_some()).count();
        let received = display::count_with_noun(received as u64, "lesson");
        self.screen.print_paragraph(
            "node two",
            &format!("Its agents were shown {received} from node one."),
        )
    }

    /// Runs a job to completion. Faults are injected only into the first node's job.
    async fn run_job(
        &mut self,
        nodes: &mut [DemoNode; 2],
        node: usize,
        spec: JobSpec,
    ) -> Result<JobId, CommandFailure> {
        let job_id = node_client(&nodes[node])?
            .control
            .submit(Submission { spec, key: None })
            .await?;
        let mut job = DemoJob {
            job_id,
            node,
            next_seq: 1,
        };
        loop {
            let trees = self.draw(nodes).await;
            let api = node_client(&nodes[node])?;
            let row = api.jobs.show(job_id).await?.row;
            self.narrate(&api, &mut job).await?;
            let may_continue = matches!(
                row.reason,
                None | Some(ReasonCode::AwaitingApproval | ReasonCode::Interrupted)
            );
            if row.status == JobStatus::Succeeded {
                return Ok(job_id);
            } else if row.status.is_terminal() || !may_continue {
                return Err(demo_error("finish its job", &row.detail.unwrap_or_default()).into());
            }
            let filter = CallFilter {
                job_id: Some(job_id),
                state: Some(CallState::Waiting),
                rows_max: 1,
                ..CallFilter::default()
            };
            let waiting = api.jobs.calls(filter).await?.pop();
            if let Some(call) = waiting
                .as_ref()
                .filter(|call| self.milestones.insert(call.row.call_id.to_string()))
            {
                self.screen.print_paragraph(
                    "approval",
                    &format!(
                        "{} cannot be undone, so it waits for a person.",
                        describe_call(call)
                    ),
                )?;
            }
            if job.node == 0 && !self.milestones.contains("kill") {
                self.inject_faults(
                    nodes,
                    &trees,
                    job_id,
                    row.reason == Some(ReasonCode::AwaitingApproval),
                )
                .await?;
            } else if let Some(call) = waiting.filter(|_| row.status == JobStatus::Paused) {
                self.answer_approval(&api, &call).await?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Crashes an agent that has no subtasks. Later, once a reply has been written or the job only waits for
    /// approvals, kills the node.
    async fn inject_faults(
        &mut self,
        nodes: &mut [DemoNode; 2],
        trees: &[NodeTree],
        job_id: JobId,
        is_paused: bool,
    ) -> Result<(), CommandFailure> {
        let rows = &trees[0].actors;
        if rows.iter().any(|row| row.restarts > 0 && row.can_crash())
            && self.milestones.insert("snapshot".to_owned())
        {
            return self.screen.print_snapshot(trees);
        }
        let is_clerk =
            |row: &&ActorRow| row.can_crash() && row.assignment.is_some() && row.strategy.is_none();
        if let Some(clerk) = rows
            .iter()
            .rfind(is_clerk)
            .filter(|_| !self.milestones.contains("crash"))
        {
            // If the agent has already exited, a later poll picks another.
            if node_client(&nodes[0])?
                .control
                .crash(clerk.id.clone().unwrap_or_default())
                .await
                .is_ok()
            {
                self.milestones.insert("crash".to_owned());
                self.screen
                    .print_paragraph("fault", &format!("The demo crashes the agent {}.", clerk.name))?;
            }
            return Ok(());
        }
        let has_replied = self
            .counts
            .lock()
            .nodes
            .get("one")
            .is_some_and(|node| !node.tickets.is_empty());
        if is_paused || has_replied && self.milestones.contains("reviewed") {
            self.milestones.insert("kill".to_owned());
            self.screen.print_paragraph(
                "fault",
                "The demo kills node one with SIGKILL, and starts it again.",
            )?;
            nodes[0].kill().await;
            self.draw(nodes).await;
            tokio::time::sleep(DOWNTIME).await;
            nodes[0].start().await?;
            let spent = node_client(&nodes[0])?.jobs.show(job_id).await?.row.spent;
            let steps = display::count_with_noun(spent.steps, "step");
            self.screen.print_paragraph(
                "resume",
                &format!("Node one continues from the {steps} in its journal."),
            )?;
        }
        Ok(())
    }

    /// Approves a call if it is a refund, because refunds reach only the demo's mock shop. Denies any other call,
    /// because it can only come from the user's changes to the project.
    async fn answer_approval(&mut self, api: &CallerServices, call: &CallView) -> Result<(), CommandFailure> {
        let Some(approval) = &call.row.approval else {
            return Ok(());
        };
        let name = describe_call(call);
        let mut answer = Some(false);
        if call.row.tool == "refund" {
            // Prompt only for the first refund, so that more tickets do not prolong the demo.
            answer = if self.milestones.insert("question".to_owned()) {
                self.screen.prompt_approval(&name).await?
            } else {
                None
            };
        }
        let (verdict, text) = match answer {
            None => (ApprovalVerdict::Approve, format!("The demo approves {name}.")),
            Some(true) => (ApprovalVerdict::Approve, format!("You approved {name}.")),
            Some(false) => (
                ApprovalVerdict::Deny("not approved".to_owned()),
                format!("{name} is denied."),
            ),
        };
        api.control.approve(approval.approval_id, verdict).await?;
        self.screen.print_paragraph("approval", &text)
    }

    /// Prints the first journal event of each kind that the demo illustrates.
    async fn narrate(&mut self, api: &CallerServices, job: &mut DemoJob) -> Result<(), CommandFailure> {
        let frames = api.jobs.frames(job.job_id, job.next_seq, 1000).await?;
        job.next_seq = frames.last().map_or(job.next_seq, |frame| frame.seq + 1);
        for event in frames.iter().flat_map(|frame| &frame.events) {
            if matches!(event, JobEvent::ArtifactReviewed { .. }) {
                self.milestones.insert("reviewed".to_owned());
            }
            let (label, text) = match event {
                JobEvent::TaskRetried { .. } => (
                    "restart",
                    "Its supervisor restarts it, and the others keep working.".to_owned(),
                ),
                JobEvent::SharedArtifactChanged { version, .. } if job.node == 0 => (
                    "blackboard",
                    format!("The team shares the artifact `{}`.", version.name),
                ),
                JobEvent::ArtifactReviewed { review, .. } if !review.accepted() => {
                    let objection = review
                        .violations
                        .first()
                        .map_or("", |violation| &violation.detail);
                    ("check", format!("A reply is rejected: {objection}"))
                }
                _ => continue,
            };
            if self.milestones.insert(format!("{label} {}", job.node)) {
                self.screen.print_paragraph(label, &text)?;
            }
        }
        Ok(())
    }

    /// Waits until the second node has received the first node's lessons.
    async fn wait_for_gossip(&mut self, nodes: &[DemoNode; 2], job_id: JobId) -> Result<(), CommandFailure> {
        let learned = node_client(&nodes[0])?.jobs.lessons(job_id).await?.learned;
        let lessons = display::count_with_noun(learned.len() as u64, "lesson");
        self.screen
            .print_paragraph("lesson", &format!("Node one is done, and has learned {lessons}."))?;
        if learned.is_empty() {
            return Ok(());
        }
        let knowledge = node_client(&nodes[1])?.knowledge;
        for _ in 0..GOSSIP_POLLS_MAX {
            self.draw(nodes).await;
            if futures::future::try_join_all(learned.iter().map(|lesson| knowledge.signal(*lesson)))
                .await
                .is_ok()
            {
                return self
                    .screen
                    .print_paragraph("gossip", "Node two has received what node one learned.");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.screen
            .print_paragraph("gossip", "Node two has not received them all yet.")
    }

    /// Reads and draws the tree of each node.
    async fn draw(&self, nodes: &[DemoNode; 2]) -> Vec<NodeTree> {
        let mut trees = Vec::new();
        for node in nodes {
            let mut tree = NodeTree::default();
            node.name.clone_into(&mut tree.name);
            tree.error = Some("down".to_owned());
            if let Some(api) = &node.client {
                tree = api
                    .jobs
                    .actor_tree(None)
                    .await
                    .ok()
                    .and_then(|mut all| all.nodes.pop())
                    .unwrap_or(tree);
            }
            trees.push(tree);
        }
        self.screen.draw(&trees);
        trees
    }
}

fn node_client(node: &DemoNode) -> Result<CallerServices, UserError> {
    node.client
        .clone()
        .ok_or_else(|| demo_error("reach a node", &node.name))
}

fn describe_call(call: &CallView) -> String {
    let arguments = call.arguments.as_object().into_iter().flatten();
    let arguments: Vec<String> = arguments.map(|(name, value)| format!("{name}={value}")).collect();
    format!("{}({})", call.row.tool, arguments.join(", "))
}
