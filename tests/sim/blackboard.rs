//! The leads' blackboards: the production state, which crashes and is reopened while agents post.

use std::sync::Arc;

use anthill_actors::agent::AgentEvent;
use anthill_actors::blackboard::board::BlackboardState;
use anthill_actors::step_loop::POST_ARTIFACT;
use anthill_contracts::id::{ArtifactId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust};
use anthill_supervisors::lead::machine::LeadInput;

use crate::agent::Answer;
use crate::faults::{Site, When};
use crate::knowledge::draw_lessons;
use crate::oracle::{Breach, ensure};
use crate::run::Sim;
use crate::schedule::{AgentNo, Event, LeadNo};

const ARTIFACT: &str = "out";

/// When an agent looks again for a blackboard that was not there.
pub(crate) const BOARD_LOOK_MS: u64 = 5;

impl Sim {
    /// A lead starts a blackboard.
    pub(crate) fn open_board(
        &mut self,
        lead: LeadNo,
        versions: Vec<Arc<ArtifactVersion>>,
    ) -> Result<(), Breach> {
        versions
            .iter()
            .try_for_each(|version| self.is_on_record(version))?;
        if let Some(shell) = self.leads.get_mut(&lead) {
            let board = BlackboardState::restore(versions);
            shell.board = Some(board.map_err(|error| Breach::new("I9 artifacts", error.to_string()))?);
        }
        Ok(())
    }

    /// A lead has its blackboard show a version.
    pub(crate) fn show_version(
        &mut self,
        lead: LeadNo,
        version: &Arc<ArtifactVersion>,
    ) -> Result<(), Breach> {
        self.is_on_record(version)?;
        let shell = self.leads.get_mut(&lead);
        if let Some(board) = shell.and_then(|shell| shell.board.as_mut()) {
            let recorded = board.record(version);
            recorded.map_err(|error| Breach::new("I9 artifacts", error.to_string()))?;
        }
        Ok(())
    }

    /// What agents may build on stands in the durable journal.
    fn is_on_record(&self, version: &Arc<ArtifactVersion>) -> Result<(), Breach> {
        let task = self.truth.fold.tasks.get(&version.owner);
        let is_there = task.is_some_and(|task| task.versions.contains(version));
        ensure(is_there || self.setup.only_consequences, "I2 durable ack", || {
            format!(
                "version {} of {} is shown too early",
                version.version, version.owner
            )
        })
    }

    /// A fourth crash would fail the job on purpose, which the integration tests cover.
    fn strikes_board(&mut self, lead: LeadNo, when: When) -> bool {
        self.strikes(Site::Blackboard, when)
            && self.leads.get(&lead).is_some_and(|shell| shell.board_crashes < 3)
    }

    /// A blackboard dies with what was posted to it and not recorded yet.
    fn crash_board(&mut self, lead: LeadNo) {
        if let Some(shell) = self.leads.get_mut(&lead) {
            shell.board = None;
            shell.board_crashes += 1;
        }
        let delay_ms = self.dice.between(0, self.swarm.manners.net_ms_max);
        self.input_after(lead, delay_ms, LeadInput::BlackboardEnded);
    }

    /// An agent posts its answer. Where the blackboard dies of it, or there is none, it posts again.
    pub(crate) fn post(&mut self, no: AgentNo) -> Result<(), Breach> {
        let Some(agent) = self.agents.get(&no) else {
            return Ok(());
        };
        let lead = agent.lead;
        let task_id = agent.key.task_id;
        let answer = agent.answer.clone().expect("a worker concludes with an answer");
        if self.strikes(Site::Post, When::Before) {
            self.crash_agent(no);
            return Ok(());
        }
        let dies_before = self.strikes_board(lead, When::Before);
        let Some(shell) = self.leads.get_mut(&lead) else {
            return Ok(());
        };
        let Some(board) = shell.board.as_mut().filter(|_| !dies_before) else {
            if dies_before {
                self.crash_board(lead);
            }
            self.schedule.after(BOARD_LOOK_MS, Event::Concluded { agent: no });
            return Ok(());
        };
        let newest = board.history(ArtifactId::derive(task_id, ARTIFACT)).last();
        let version = Arc::new(version_of(task_id, newest.map(|newest| &**newest), &answer));
        let posted = board.post(&version);
        let version = posted.map_err(|error| Breach::new("I9 artifacts", error.to_string()))?;
        if self.strikes_board(lead, When::After) {
            self.crash_board(lead);
            self.schedule.after(BOARD_LOOK_MS, Event::Concluded { agent: no });
            return Ok(());
        }
        if self.strikes(Site::Post, When::After) {
            self.crash_agent(no);
            return Ok(());
        }
        let news = AgentEvent::Posted {
            edit: None,
            version,
            body: answer.body,
            lessons: draw_lessons(&mut self.dice),
        };
        self.say_last(no, news);
        Ok(())
    }
}

fn version_of(owner: TaskId, newest: Option<&ArtifactVersion>, answer: &Answer) -> ArtifactVersion {
    ArtifactVersion {
        artifact_id: ArtifactId::derive(owner, ARTIFACT),
        name: ARTIFACT.to_owned(),
        version: newest.map_or(0, |newest| newest.version) + 1,
        parent: newest.map(|newest| newest.body),
        body: answer.body.digest(),
        bytes: answer.body.bytes().len() as u64,
        owner,
        // As workers do: a step whose record was lost is taken again, and says something else.
        key: ToolCallId::derive(answer.step_id, POST_ARTIFACT, &answer.body.digest().to_string()),
        contract: "findings".to_owned(),
        model: "sim/chance".to_owned(),
        trust: ContentTrust::Internal,
        change: None,
    }
}
