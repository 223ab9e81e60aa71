//! Parts of a role that are written in Rust: traits, and the registry in which the composition root names them.
//!
//! A role that is data alone needs none of them. Their methods may wait for the disk and take their time: agents call
//! them on the blocking pool, and hand them everything else that they need. The same arguments give the same result, so
//! that a resumed agent comes to what it came to before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::digest::Blob;
use crate::fault::AgentFailure;
use crate::job::artifact::Violation;
use crate::job::coverage::Coverage;
use crate::job::document::DocumentSlice;
use crate::job::plan::{Item, PlanNode};
use crate::job::spec::JobSpec;
use crate::ports::sources::Sources;

/// A task as those see it who work on it.
#[derive(Debug, Clone)]
pub struct TaskView {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// The task's node.
    pub node: Arc<PlanNode>,
    /// What it works on, where its node maps over a list.
    pub item: Option<Arc<Item>>,
    /// What the tasks have made that it builds on, in their order.
    pub outputs: Vec<Blob>,
    /// What was read of the job's documents; empty where the task has an item of its own.
    pub coverage: Arc<Coverage>,
    /// For a role that proposes changes: the artifact that its work takes the place of.
    pub target: Option<Blob>,
}

impl TaskView {
    /// The document that it works on.
    pub fn document(&self) -> Option<&DocumentSlice> {
        self.item.as_ref()?.document.as_ref()
    }
}

/// What the first turn of a conversation is made of.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Material {
    /// Further variables of the role's template.
    pub words: Map<String, Value>,
    /// The same as data, for a model that reads no words. `kind` says what it is.
    pub data: Map<String, Value>,
    /// Long matter in pieces, which may be left out where a prompt gets too long.
    pub pieces: Vec<Piece>,
    /// The name of the list in `data` that takes what is left of the pieces.
    pub list: &'static str,
    /// Which pieces go first.
    pub ranking: Ranking,
}

/// One piece of long matter.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Piece {
    /// The words.
    pub text: String,
    /// The heading under which it stands.
    pub heading: Option<String>,
    /// The same as data; a field `text` in it follows the words where they are cut.
    pub data: Value,
}

/// Which pieces are left out first where a prompt gets too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Ranking {
    /// The last ones: a number must stay the number of its piece.
    #[default]
    Listed,
    /// Those that share the fewest words with the question; the best one is cut before it goes too.
    ByQuestion,
}

/// Why a native part cannot do its work, and no other answer can mend it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NativeError {
    /// This stands in the way.
    Failure(AgentFailure),
    /// These documents are not what they were when the job listed them.
    Changed(Vec<String>),
}

impl From<AgentFailure> for NativeError {
    fn from(failure: AgentFailure) -> Self {
        Self::Failure(failure)
    }
}

/// Why nothing was made of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnswerError {
    /// The answer is at fault, and is asked for again with these words.
    Violations(Vec<Violation>),
    /// Something else is.
    Hindered(NativeError),
}

impl From<AgentFailure> for AnswerError {
    fn from(failure: AgentFailure) -> Self {
        Self::Hindered(failure.into())
    }
}

impl From<Vec<Violation>> for AnswerError {
    fn from(violations: Vec<Violation>) -> Self {
        Self::Violations(violations)
    }
}

/// Prepares the work of a role's model, and makes the role's output of the answer.
pub trait Composer: Send + Sync {
    /// The variables that it adds to those that every template may name.
    fn words(&self) -> &'static [&'static str] {
        &[]
    }

    /// Gathers what one task is about.
    fn begin(&self, task: &TaskView, sources: &dyn Sources) -> Result<Box<dyn Composition>, NativeError>;

    /// What a critic is asked about finished work; nothing where there is nothing to ask.
    fn for_critic(&self, body: &[u8]) -> Option<Material>;

    /// Which params of the job this work depends on: work for other params is not taken over.
    fn wishes(&self, spec: &JobSpec) -> Value {
        spec.all_params().into()
    }

    /// What a job has to show that stops before the task has ended, of what the task would have built on.
    fn partial(&self, task: &TaskView, sources: &dyn Sources) -> Result<Option<Vec<u8>>, NativeError> {
        let _ = (task, sources);
        Ok(None)
    }
}

/// The work on one task.
pub trait Composition: Send + Sync {
    /// What the model is asked.
    fn material(&self) -> Material;

    /// Makes the body of the artifact of an answer that fits its contract.
    fn compose(&self, answer: Answered<'_>, sources: &dyn Sources) -> Result<Vec<u8>, AnswerError>;
}

/// An answer that fits its contract.
#[derive(Debug)]
pub struct Answered<'a> {
    /// The answer.
    pub value: Value,
    /// Paths of the documents of which tools have shown its agent something.
    pub opened: &'a BTreeSet<String>,
}

/// Does the work of a role without a model.
pub trait NativeRole: Send + Sync {
    /// Makes the body of the artifact.
    fn work(&self, task: &TaskView, sources: &dyn Sources) -> Result<Vec<u8>, AnswerError>;
}

/// Finished work under review.
#[derive(Debug, Clone)]
pub struct WorkView {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// The contract that it claims to fulfil.
    pub contract: String,
    /// The work.
    pub body: Blob,
    /// The document that it is about, where that is one.
    pub document: Option<DocumentSlice>,
    /// What was read of the job's documents; empty where the work is about one.
    pub coverage: Arc<Coverage>,
}

/// Says what a program can say of finished work.
pub trait Check: Send + Sync {
    /// Looks at the work. What is wrong with it is a verdict; that the check itself cannot do its work is none.
    fn check(&self, work: &WorkView, sources: &dyn Sources) -> Result<Verdict, NativeError>;
}

/// What a check has found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verdict {
    /// What is wrong; empty means accepted.
    pub violations: Vec<Violation>,
    /// How good it is, in thousandths; `None` where there was nothing to measure.
    pub score_milli: Option<u32>,
}

impl Verdict {
    /// Whether nothing is wrong.
    pub const fn accepted(&self) -> bool {
        self.violations.is_empty()
    }
}

/// The native parts of a program, each under the name by which bundles call it.
#[derive(Clone, Default)]
pub struct Natives {
    composers: BTreeMap<&'static str, Arc<dyn Composer>>,
    checks: BTreeMap<&'static str, Arc<dyn Check>>,
    roles: BTreeMap<&'static str, Arc<dyn NativeRole>>,
}

impl Natives {
    /// The same with a composer.
    #[must_use]
    pub fn composer(mut self, name: &'static str, composer: impl Composer + 'static) -> Self {
        self.composers.insert(name, Arc::new(composer));
        self
    }

    /// The same with a check.
    #[must_use]
    pub fn check(mut self, name: &'static str, check: impl Check + 'static) -> Self {
        self.checks.insert(name, Arc::new(check));
        self
    }

    /// The same with a role.
    #[must_use]
    pub fn role(mut self, name: &'static str, role: impl NativeRole + 'static) -> Self {
        self.roles.insert(name, Arc::new(role));
        self
    }

    /// The same with all of these; where a name is in both, theirs counts.
    #[must_use]
    pub fn with(mut self, others: &Self) -> Self {
        self.composers.extend(others.composers.clone());
        self.checks.extend(others.checks.clone());
        self.roles.extend(others.roles.clone());
        self
    }

    /// The composer with this name.
    pub fn composer_named(&self, name: &str) -> Option<&Arc<dyn Composer>> {
        self.composers.get(name)
    }

    /// The check with this name.
    pub fn check_named(&self, name: &str) -> Option<&Arc<dyn Check>> {
        self.checks.get(name)
    }

    /// The role with this name.
    pub fn role_named(&self, name: &str) -> Option<&Arc<dyn NativeRole>> {
        self.roles.get(name)
    }

    /// The names of all composers, checks and roles, for those who check bundles.
    pub fn names(&self) -> NativeNames {
        NativeNames {
            composers: self
                .composers
                .iter()
                .map(|(name, composer)| (*name, composer.words()))
                .collect(),
            checks: self.checks.keys().copied().collect(),
            roles: self.roles.keys().copied().collect(),
        }
    }
}

impl fmt::Debug for Natives {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.names().fmt(f)
    }
}

/// The names of native parts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NativeNames {
    /// Of composers, each with the variables that it adds to templates.
    pub composers: BTreeMap<&'static str, &'static [&'static str]>,
    /// Of checks.
    pub checks: BTreeSet<&'static str>,
    /// Of roles.
    pub roles: BTreeSet<&'static str>,
}
