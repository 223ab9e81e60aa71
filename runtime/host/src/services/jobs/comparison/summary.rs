//! Summarizes a job for comparison with another. The summary maps each aspect (such as the goal or the plan) and optional
//! part (a role or plan node) to a list of strings. The strings are compared verbatim and in full, however long they are.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ModelName, SignalId, TaskId};
use anthill_contracts::job::budget::{Millis, Usd};
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::comparison::{ComparisonAspect, Difference, JobComparison};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::knowledge::signal::{Receipt, SignalBody};
use anthill_contracts::ports::store::{JobRow, TierOutcome};
use serde_json::Value;

use crate::services::jobs::truncate_text;

/// The role name under which planning tasks are listed.
const PLANNER: &str = "planner";

/// The part of a table job's inputs that lists its documents.
pub(super) const DOCUMENTS: &str = "documents";

/// A job's values by aspect and part.
pub(super) type ComparisonSummary = BTreeMap<(ComparisonAspect, Option<String>), Vec<String>>;

/// Folds a job's events into the data that a comparison needs.
pub(super) struct ComparisonSummaryBuilder {
    state: JobState,
    /// The models that responded for each role, except those that were selected for a task from a list of candidates.
    unrouted_models: BTreeMap<String, BTreeSet<String>>,
    /// The lessons that agents were shown, by role.
    lessons: BTreeMap<String, BTreeMap<SignalId, String>>,
    /// The numbers of accepted and rejected artifacts, by plan node.
    verdicts: BTreeMap<String, [u64; 2]>,
}

impl ComparisonSummaryBuilder {
    pub(super) fn new(job_id: JobId) -> Self {
        Self {
            state: JobState::without_history(job_id),
            unrouted_models: BTreeMap::new(),
            lessons: BTreeMap::new(),
            verdicts: BTreeMap::new(),
        }
    }

    /// Applies the journal's next event.
    pub(super) fn apply(&mut self, event: &JobEvent) {
        self.state.apply(event);
        match event {
            JobEvent::StepRecorded { task_id, step } => self.apply_step(*task_id, step),
            JobEvent::SignalExposed { task_id, receipt } => self.apply_receipt(*task_id, receipt),
            JobEvent::ArtifactReviewed { task_id, review } => {
                let node = self.state.node_of(*task_id).map(|(_, node)| node.id.clone());
                let [accepted, rejected] = self.verdicts.entry(node.unwrap_or_default()).or_default();
                let count = if review.accepted() { accepted } else { rejected };
                *count += 1;
            }
            _ => {}
        }
    }

    /// Returns the job's bundle, if its spec names one.
    pub(super) fn bundle(&self) -> Option<&BundleRef> {
        self.state.spec.as_ref()?.bundle.as_ref()
    }

    fn apply_step(&mut self, task_id: TaskId, step: &StepRecord) {
        let StepKind::Model { model, .. } = &step.kind else {
            return;
        };
        let is_routed = self
            .state
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.model.is_some());
        let role = self.task_role(task_id);
        let of = match step.phase {
            StepPhase::Work if is_routed => return,
            StepPhase::Work => role,
            StepPhase::Review => format!("critic of {role}"),
        };
        self.unrouted_models.entry(of).or_default().insert(model.clone());
    }

    fn apply_receipt(&mut self, task_id: TaskId, receipt: &Receipt) {
        let role = self.task_role(task_id);
        let shown = receipt.exposures.iter().filter(|exposure| exposure.kept);
        for exposure in shown {
            let text = match &exposure.body {
                SignalBody::Text { text } => text.clone(),
                SignalBody::Action { schema, args } => format!("{schema} {args}"),
            };
            let of_role = self.lessons.entry(role.clone()).or_default();
            of_role.insert(exposure.signal, text);
        }
    }

    /// Returns the hash of the job's table, or of the documents that tasks were given. If agents found the documents
    /// through tools instead, returns the inputs' names.
    fn describe_inputs(&self) -> String {
        if let Some(table) = self.state.table() {
            let batches = table.batches.iter().map(|(body, _)| body.as_bytes().as_slice());
            return format!("table {}", Digest::of_parts(batches));
        }
        let documents = self
            .state
            .tasks
            .values()
            .filter_map(|task| task.item.as_ref()?.document.as_ref());
        let contents: BTreeSet<Digest> = documents.map(|document| document.digest).collect();
        if !contents.is_empty() {
            return Digest::of_parts(contents.iter().map(|content| content.as_bytes().as_slice()))
                .to_string();
        }
        self.input_names()
    }

    fn input_names(&self) -> String {
        let inputs = self.state.spec.iter().flat_map(|spec| &spec.inputs);
        let names = inputs.filter_map(|input| Some(input.path.file_name()?.to_string_lossy()));
        names.collect::<Vec<_>>().join(", ")
    }

    fn task_role(&self, task_id: TaskId) -> String {
        match self.state.node_of(task_id) {
            Some((_, node)) => node.role.clone().unwrap_or_else(|| node.id.clone()),
            None => PLANNER.to_owned(),
        }
    }

    /// Builds the job's summary.
    pub(super) fn build(&self, job: &JobRow, bundle: &Bundle) -> ComparisonSummary {
        let mut sheet = ComparisonSummary::new();
        let mut write = |subject: ComparisonAspect, part: Option<&str>, pieces: Vec<String>| {
            sheet.insert((subject, part.map(str::to_owned)), pieces);
        };
        write(ComparisonAspect::Goal, None, vec![job.goal.clone()]);
        write(ComparisonAspect::Inputs, None, vec![self.describe_inputs()]);
        let has_table = self.state.table().is_some();
        if has_table
            && self
                .state
                .spec
                .as_ref()
                .is_some_and(|spec| !spec.inputs.is_empty())
        {
            write(
                ComparisonAspect::Inputs,
                Some(DOCUMENTS),
                vec![self.input_names()],
            );
        }
        let own = || "built-in".to_owned();
        let named = self.bundle().map(|named| String::from(named.clone()));
        write(ComparisonAspect::Bundle, None, vec![named.unwrap_or_else(own)]);
        for (name, role) in &bundle.roles {
            let address = serde_json::to_vec(&**role).map(|body| Digest::of(&body).to_string());
            write(ComparisonAspect::Roles, Some(name), address.into_iter().collect());
        }
        for node in self.state.plan.iter().flat_map(Plan::iter) {
            write(ComparisonAspect::Plan, Some(&node.id), format_fields(node));
        }
        for (role, models) in self.describe_models() {
            write(ComparisonAspect::Models, Some(&role), models);
        }
        for (role, lessons) in &self.lessons {
            write(
                ComparisonAspect::Lessons,
                Some(role),
                lessons.values().cloned().collect(),
            );
        }
        for (node, [accepted, refused]) in &self.verdicts {
            let told = format!("{accepted} accepted, {refused} rejected");
            write(ComparisonAspect::Verdicts, Some(node), vec![told]);
        }
        for (subject, told) in format_statistics(job) {
            write(subject, None, vec![told]);
        }
        sheet
    }

    /// Returns the models that each role used. A model that was chosen from a list comes with its counts of tasks and
    /// rejections.
    fn describe_models(&self) -> BTreeMap<String, Vec<String>> {
        let mut chosen: BTreeMap<String, BTreeMap<ModelName, [u64; 2]>> = BTreeMap::new();
        for (task_id, task) in self.state.tasks.iter().filter(|(_, task)| task.model.is_some()) {
            let of_role = chosen.entry(self.task_role(*task_id)).or_default();
            for tier in task.tiers() {
                let [tasks, refused] = of_role.entry(tier.model).or_default();
                *tasks += 1;
                *refused += u64::from(tier.outcome == TierOutcome::Refused);
            }
        }
        let mut models: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (role, answered) in &self.unrouted_models {
            models.insert(role.clone(), answered.iter().cloned().collect());
        }
        for (role, of_role) in chosen {
            let tiers = of_role.into_iter();
            let told =
                tiers.map(|(model, [tasks, refused])| format!("{model} on {tasks}, rejected on {refused}"));
            models.entry(role).or_default().extend(told);
        }
        models
    }
}

/// Formats a job's outcome, cost, tokens, time and score.
fn format_statistics(job: &JobRow) -> Vec<(ComparisonAspect, String)> {
    let reason = job
        .reason
        .map_or_else(String::new, |reason| format!(" ({reason})"));
    let spent = &job.spent;
    // Round down to seconds, because the milliseconds of two runs always differ.
    let seconds = Millis(spent.wall_ms - spent.wall_ms % 1000);
    let mut told = vec![
        (ComparisonAspect::End, format!("{}{reason}", job.status)),
        (ComparisonAspect::Cost, Usd(spent.usd_micro).to_string()),
        (
            ComparisonAspect::Tokens,
            format!("{} in, {} out", spent.tokens_in, spent.tokens_out),
        ),
        (ComparisonAspect::Time, seconds.to_string()),
    ];
    told.extend(job.score.as_ref().map(|score| {
        let sums = [score.with, score.control, score.unaided];
        let milli: u64 = sums.iter().map(|sum| sum.sum_milli).sum();
        let mean = milli / score.tasks().max(1);
        let told = format!("{}.{:03} over {} tasks", mean / 1000, mean % 1000, score.tasks());
        (ComparisonAspect::Score, told)
    }));
    told
}

/// Formats the fields of a plan node, omitting its id and empty fields.
fn format_fields(node: &PlanNode) -> Vec<String> {
    let Ok(Value::Object(fields)) = serde_json::to_value(node) else {
        return Vec::new();
    };
    let is_empty = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(Value::is_null),
        _ => false,
    };
    let said = fields
        .iter()
        .filter(|(name, value)| *name != "id" && !is_empty(value));
    said.map(|(name, value)| format!("{name} {value}")).collect()
}

/// Compares two jobs by their summaries.
pub(super) fn compare(jobs: [JobRow; 2], sheets: &[ComparisonSummary; 2]) -> JobComparison {
    let places: BTreeSet<&(ComparisonAspect, Option<String>)> =
        sheets.iter().flat_map(BTreeMap::keys).collect();
    let mut different = Vec::new();
    for place in places {
        let [first, second] = sheets.each_ref().map(|sheet| sheet.get(place));
        if first != second {
            let (subject, part) = place.clone();
            different.push(Difference {
                subject,
                part,
                values: [difference(first, second), difference(second, first)],
            });
        }
    }
    let differs = |subject: &ComparisonAspect| different.iter().any(|known| known.subject == *subject);
    let equal = ComparisonAspect::ALL
        .into_iter()
        .filter(|subject| !differs(subject))
        .collect();
    let more = different.len().saturating_sub(JobComparison::DIFFERENCES_MAX) as u64;
    different.truncate(JobComparison::DIFFERENCES_MAX);
    JobComparison {
        jobs,
        equal,
        different,
        more,
    }
}

/// Returns the values in `own` that are not in `other`, each truncated.
fn difference(own: Option<&Vec<String>>, other: Option<&Vec<String>>) -> Option<String> {
    // Use a set, because the agents of a large job are shown thousands of lessons.
    let others: BTreeSet<&String> = other.into_iter().flatten().collect();
    let pieces = own?.iter().filter(|piece| !others.contains(piece));
    let pieces: Vec<String> = pieces.map(|piece| truncate_text(piece)).collect();
    Some(pieces.join("; "))
}

#[cfg(test)]
mod tests;
