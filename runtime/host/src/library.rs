//! The API for embedding anthill in a Rust application: a node that runs the application's agents and tools, and
//! resumes its own jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::workers::LocalAgents;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, is_name};
use anthill_contracts::job::bundle::WorkerRun;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::supervision::Supervision;
use anthill_contracts::ports::conversations::{ConversationSettings, Conversations};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::services::{JobAdmission, JobControl, JobReads, Submission};
use anthill_contracts::ports::tool::ToolFunctions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::task::JoinSet;

use crate::builder::NodeBuilder;
use crate::config::Config;
use crate::local_node::LocalNode;
use crate::services::cluster::Cluster;
use crate::services::conversations::ConversationService;
use crate::services::jobs::{JobService, JobServiceArguments};
use crate::{boot, policy};

mod agent;
mod bundles;
mod context;
mod job;
mod outcome;
mod response;
mod tool;

pub use agent::Agent;
pub use context::Context;
pub use job::Job;
pub use outcome::{Error, NoEffect, Result};
pub use tool::Tool;

/// The submitter of an application's jobs.
const SUBMITTER: &str = "application";

/// Maximum number of input characters used as the job's goal, which is the query for recalling lessons.
const GOAL_CHARS_MAX: usize = 4000;

/// An in-process node with its own data directory. Call [`Self::shutdown`] to release the directory.
pub struct Runtime {
    node: LocalNode,
    jobs: JobService,
    agents: Vec<String>,
    drain: Duration,
    conversations: Arc<ConversationService>,
    driver: JoinSet<()>,
}

/// A builder for a [`Runtime`].
#[must_use]
pub struct Builder {
    data_dir: PathBuf,
    config: Config,
    model: Option<String>,
    models: Option<Arc<dyn Models>>,
    agents: Vec<(String, agent::ErasedAgent)>,
    teams: bundles::Teams,
    worker: WorkerRun,
    tools: Vec<Tool>,
}

impl Builder {
    /// Uses this configuration for providers, policy, knowledge and limits. Its `data.dir` is ignored.
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Sets the default model for jobs, such as `openai/gpt-5`.
    pub fn model(mut self, name: &str) -> Self {
        self.model = Some(name.to_owned());
        self
    }

    /// Replaces the configured model providers with your own.
    pub fn providers(mut self, models: Arc<dyn Models>) -> Self {
        self.models = Some(models);
        self
    }

    /// Adds an agent. If a bundle assigns a role with this name to an SDK worker, the agent runs that role too.
    pub fn agent<Input: DeserializeOwned + Send + 'static>(
        mut self,
        name: &str,
        agent: impl Agent<Input>,
    ) -> Self {
        self.agents.push((name.to_owned(), agent::erase(agent)));
        self
    }

    /// Allows the agent `lead` to delegate to `members` through the `delegate` tool, and sets how it supervises them.
    pub fn team(mut self, lead: &str, members: &[&str], supervision: Supervision) -> Self {
        let members = members.iter().map(|member| (*member).to_owned()).collect();
        self.teams.insert(lead.to_owned(), (members, supervision));
        self
    }

    /// Sets how long an agent's own code and steps may run each time the agent is started. The default is one hour.
    pub const fn seconds_max(mut self, seconds_max: u32) -> Self {
        self.worker.seconds_max = seconds_max;
        self
    }

    /// Adds a tool for all Rust agents, and for the roles of bundles that list it.
    pub fn tool(mut self, tool: Tool) -> Self {
        self.tools.push(tool);
        self
    }

    /// Opens the data directory, and resumes the jobs that were running in it.
    pub async fn start(self) -> Result<Runtime, UserError> {
        let mut config = self.config;
        config.data.dir = self.data_dir;
        config.check()?;
        if config.cluster.store.is_some() {
            return Err(invalid(
                "an application cannot join a cluster: remove `cluster.store`",
            ));
        }
        // Without an admin key, no daemon has used the directory. Any earlier restrictions were then this
        // application's own, so it may drop them.
        if let Some(control) =
            policy::missing_restriction(&config).filter(|_| config.data.dir.join("admin.key").exists())
        {
            let message = format!(
                "the daemon of this data directory has {control}: pass its configuration, or use another directory"
            );
            return Err(invalid(message));
        }
        let model = self.model.map(|name| name.parse().map_err(invalid)).transpose()?;
        let mut agents = LocalAgents::new();
        let tool_names: Arc<BTreeSet<String>> =
            Arc::new(self.tools.iter().map(|tool| tool.name.clone()).collect());
        for (name, agent) in self.agents {
            let tool_names = Arc::clone(&tool_names);
            let agent = Arc::new(move |inbox| agent(inbox, Arc::clone(&tool_names)));
            if !is_name(&name) || agents.insert(name.clone(), agent).is_some() {
                let expected = "a unique name of 1 to 63 of a-z, 0-9, - and _";
                return Err(invalid(format!("invalid agent `{name}`: expected {expected}")));
            }
        }
        let mut functions = ToolFunctions::new();
        let mut tools = BTreeMap::new();
        for tool in self.tools {
            tool.check(&functions).map_err(invalid)?;
            functions.insert(tool.name.clone(), tool.function);
            tools.insert(tool.name, tool.definition);
        }
        let names: Vec<String> = agents.keys().cloned().collect();
        let open = bundles::bundle_opener(&names, &self.teams, tools, &self.worker)?;
        let starting = NodeBuilder::new(&config)
            .with_rust_extensions(agents, functions)
            .start_with(|mut arguments| {
                arguments.bundles.open = open;
                arguments.models = self.models.unwrap_or(arguments.models);
                arguments
            });
        let node = Box::pin(starting).await?;
        match start_services(&config, &node, model).await {
            Ok((jobs, conversations)) => Ok(Runtime {
                driver: JoinSet::from_iter([Arc::clone(&conversations).run()]),
                conversations,
                node,
                jobs,
                agents: names,
                drain: config.serve.drain.duration(),
            }),
            Err(problem) => {
                // Report the original error rather than one from closing.
                let _ = node.close().await;
                Err(problem)
            }
        }
    }
}

impl Runtime {
    /// Returns a builder for a runtime that stores its jobs and lessons in `data_dir`.
    pub fn builder(data_dir: impl Into<PathBuf>) -> Builder {
        Builder {
            data_dir: data_dir.into(),
            config: Config::default(),
            model: None,
            models: None,
            agents: Vec::new(),
            teams: BTreeMap::new(),
            worker: WorkerRun::default(),
            tools: Vec::new(),
        }
    }

    /// Starts a job that runs an agent on an input. Returns when the job is durable.
    pub async fn submit(&self, agent: &str, input: impl Serialize) -> Result<Job, UserError> {
        self.submit_with(agent, input, |_| {}).await
    }

    /// Like [`Self::submit`], but `change` can first set a budget, another field of the job, or an idempotency `key`.
    pub async fn submit_with(
        &self,
        agent: &str,
        input: impl Serialize,
        change: impl FnOnce(&mut Submission),
    ) -> Result<Job, UserError> {
        let mut spec = self.spec_for_agent(agent)?;
        let input = serde_json::to_value(input).map_err(invalid)?;
        let printable = |text: &str| text.replace(|letter: char| letter.is_control() && letter != '\n', " ");
        let text = input
            .as_str()
            .map(printable)
            .filter(|text| !text.trim().is_empty());
        let goal = text.unwrap_or_else(|| printable(&input.to_string()));
        spec.goal = goal.trim().chars().take(GOAL_CHARS_MAX).collect();
        spec.params.insert(agent::INPUT.to_owned(), input);
        let mut submission = Submission { spec, key: None };
        change(&mut submission);
        Ok(self.job(self.control().submit(submission).await?))
    }

    fn spec_for_agent(&self, agent: &str) -> Result<JobSpec, UserError> {
        if !self.agents.iter().any(|name| name == agent) {
            return Err(invalid(format!(
                "unknown agent `{agent}`; the runtime has: [{}]",
                self.agents.join(", ")
            )));
        }
        serde_json::from_value(json!({ "name": agent, "bundle": bundles::agent_bundle_path(agent) }))
            .map_err(invalid)
    }

    /// Returns the settings for a conversation with `agent`, whose input type must be `String`.
    pub fn conversation_settings(&self, agent: &str) -> Result<ConversationSettings, UserError> {
        self.spec_for_agent(agent).map(ConversationSettings::new)
    }

    /// Returns the conversation API, for example to send a message and watch for its reply.
    pub fn conversations(&self) -> Arc<dyn Conversations> {
        self.conversations.for_caller(&Caller::owner())
    }

    /// Returns a handle to a job, which may have been submitted by an earlier process.
    pub fn job(&self, job_id: JobId) -> Job {
        Job::new(job_id, self.jobs.clone())
    }

    /// Returns the API for reading jobs, such as job lists, steps and the effect ledger.
    pub fn reads(&self) -> Arc<dyn JobReads> {
        self.jobs.reads(&Caller::owner())
    }

    /// Returns the API for controlling jobs, for example to submit a job for a bundle, resolve a write in doubt or give
    /// a verdict.
    pub fn control(&self) -> Arc<dyn JobControl> {
        self.jobs.control(&Caller::owner())
    }

    /// Waits up to `serve.drain` for in-flight calls, pauses the jobs until the next start, and releases the data
    /// directory.
    pub async fn shutdown(mut self) -> Result<(), UserError> {
        self.driver.shutdown().await;
        self.jobs.drain(self.drain).await;
        self.node.close().await
    }
}

async fn start_services(
    config: &Config,
    node: &LocalNode,
    model: Option<ModelName>,
) -> Result<(JobService, Arc<ConversationService>), UserError> {
    policy::write_markers(config)?;
    let cluster = Cluster::standalone(node.node.id(), Arc::clone(&node.clock));
    let control = Arc::new(boot::open_control(&config.data.dir)?);
    let jobs = JobService::new(JobServiceArguments {
        node: node.node.clone(),
        cluster: cluster.clone(),
        store: Arc::clone(&node.store) as _,
        control: Some(Arc::clone(&control) as _),
        admission: Arc::new(ApplicationAdmission { model }),
        clock: Arc::clone(&node.clock),
        jobs_max: config.serve.jobs_max,
    });
    let conversations = ConversationService::new(control, jobs.clone(), cluster, node);
    jobs.open().await?;
    Ok((jobs, conversations))
}

/// Admits every job, and sets its submitter so that it is resumed after a restart.
struct ApplicationAdmission {
    /// The default model for jobs.
    model: Option<ModelName>,
}

impl JobAdmission for ApplicationAdmission {
    fn admit(&self, _: &Caller, mut spec: JobSpec) -> Result<JobSpec, UserError> {
        spec.submitter = Some(SUBMITTER.to_owned());
        if spec.model == ModelName::default() {
            match &self.model {
                Some(model) => spec.model = model.clone(),
                // The built-in default model only extracts sentences, so it would silently give wrong responses to a
                // prompt.
                None if bundles::uses_agent_bundle(&spec) => {
                    spec.params.insert(context::NO_MODEL.to_owned(), true.into());
                }
                None => {}
            }
        }
        Ok(spec)
    }
}

fn invalid(problem: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::SPEC_VALUE, problem)
}
