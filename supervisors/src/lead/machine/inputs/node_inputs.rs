//! Queries that a plan node runs on other nodes' outputs before it starts, such as its condition and the list that it
//! maps over.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::shapes::selection::{Attempt, comparison_key, group_answers};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::event::RenderedQuestion;
use anthill_contracts::job::plan::{ITEMS_MAX, MapItem, PlanCondition};
use anthill_text::long_integer;
use serde_json::Value;

pub use question::{QuestionDraft, QuestionSubject};

mod question;

/// Maximum total size of a list's elements. Each is journaled again as a task's item.
const LIST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The prefix of the message for an unmet condition.
pub(crate) const UNMET_PREFIX: &str = "it requires that ";

/// A query on other nodes' outputs, which must be evaluated before a plan node can start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInputQuery {
    /// The node's index in the plan.
    pub node: usize,
    /// The node's condition, with the output that it tests.
    pub condition: Option<(OutputRef, PlanCondition)>,
    /// The location of the list that the node maps over.
    pub list: Option<(OutputRef, ListLocation)>,
    /// The question that the node asks.
    pub question: Option<QuestionDraft>,
    /// The member answers that the node selects from.
    pub answers: Option<EnsembleAnswers>,
}

/// The answers of an ensemble node's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnsembleAnswers {
    pub outputs: Vec<OutputRef>,
    /// The part of each answer that is compared.
    pub compare: Option<String>,
    /// Whether the node's result is the list of distinct answers.
    pub keeps_all: bool,
}

/// The result of comparing [`EnsembleAnswers`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AnswerComparison {
    /// For each answer, its comparison key. A judge's answer also has the number of the answer that the judge selected.
    pub answers: Vec<(Digest, Option<u32>)>,
    /// The distinct answers as a JSON array, if they are the node's result.
    pub distinct: Option<Blob>,
}

impl EnsembleAnswers {
    fn compare_all(&self, bodies: &BTreeMap<Digest, Blob>) -> AnswerComparison {
        let values: Vec<Value> = self.outputs.iter().map(|output| output.value(bodies)).collect();
        let choice = |value: &Value| u32::try_from(value.get("choice")?.as_u64()?).ok();
        let answers: Vec<_> = values
            .iter()
            .map(|value| (comparison_key(value, self.compare.as_deref()), choice(value)))
            .collect();
        let distinct = self.keeps_all.then(|| {
            let attempts: Vec<Attempt> = answers
                .iter()
                .map(|(key, _)| Attempt::Answered { key: *key, score: 0 })
                .collect();
            let list: Value = group_answers(&attempts)
                .iter()
                .map(|group| values[group[0]].clone())
                .collect();
            Blob::new(list.to_string().into_bytes())
        });
        AnswerComparison { answers, distinct }
    }
}

/// A reference to a plan node's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutputRef {
    /// The digest of the output's blob.
    pub body: Digest,
    /// Whether the output is plain text rather than JSON.
    pub is_text: bool,
}

/// The location of a list within a node's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListLocation {
    /// The ID of the node that produced the list.
    pub node: String,
    /// A JSON pointer into that node's output.
    pub pointer: String,
}

/// The result of a [`NodeInputQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeInputs {
    /// The condition does not hold.
    Unmet(String),
    /// The node can start. A `map` node gets these items.
    Items(Vec<Arc<MapItem>>),
    /// The node's rendered question.
    Question(Box<RenderedQuestion>),
    /// The expected list is missing or invalid.
    NoList(String),
    /// The comparison of the members' answers.
    Compared(AnswerComparison),
}

/// The state of a node's input query in this lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InputQueryState {
    Requested(NodeInputQuery),
    Done(NodeInputQuery, NodeInputs),
}

impl OutputRef {
    fn value(self, bodies: &BTreeMap<Digest, Blob>) -> Value {
        let bytes = bodies.get(&self.body).map_or_default(Blob::bytes);
        let text = || Value::String(String::from_utf8_lossy(bytes).trim().to_owned());
        if self.is_text {
            return text();
        }
        long_integer::parse(bytes).unwrap_or_else(|_| text())
    }
}

impl NodeInputQuery {
    /// Returns the digests of the blobs that the query needs.
    pub fn digests(&self) -> impl Iterator<Item = Digest> {
        let condition = self.condition.as_ref().map(|(output, _)| output.body);
        let list = self.list.as_ref().map(|(output, _)| output.body);
        let subjects = self.question.iter().flat_map(QuestionDraft::digests);
        let answers = self
            .answers
            .iter()
            .flat_map(|answers| &answers.outputs)
            .map(|output| output.body);
        condition.into_iter().chain(list).chain(subjects).chain(answers)
    }

    /// Evaluates the query on the loaded blobs.
    pub fn evaluate(&self, bodies: &BTreeMap<Digest, Blob>) -> NodeInputs {
        if let Some(answers) = &self.answers {
            return NodeInputs::Compared(answers.compare_all(bodies));
        }
        if let Some((output, condition)) = &self.condition {
            let value = output.value(bodies);
            if !condition.holds(&value) {
                let found = value.pointer(condition.at.as_deref().unwrap_or_default());
                return NodeInputs::Unmet(format!("{UNMET_PREFIX}{condition}, {}", describe_value(found)));
            }
        }
        if let Some(question) = &self.question {
            return NodeInputs::Question(Box::new(question.render(bodies)));
        }
        let Some((output, place)) = &self.list else {
            return NodeInputs::Items(Vec::new());
        };
        let mut whole = output.value(bodies);
        match whole.pointer_mut(&place.pointer).map(Value::take) {
            Some(Value::Array(elements)) => list_items(elements, place),
            Some(other) => NodeInputs::NoList(format!(
                "{place}: expected a list, found {}",
                json_type_name(&other)
            )),
            None => NodeInputs::NoList(format!("{place}: no such value")),
        }
    }
}

fn list_items(elements: Vec<Value>, place: &ListLocation) -> NodeInputs {
    let count = elements.len();
    if count > ITEMS_MAX {
        return NodeInputs::NoList(format!(
            "{place}: {count} elements; at most {ITEMS_MAX} are allowed"
        ));
    }
    let items: Vec<Arc<MapItem>> = elements
        .into_iter()
        .map(|element| Arc::new(MapItem::of_value(element)))
        .collect();
    let bytes: usize = items.iter().map(|item| item.text().len()).sum();
    if bytes > LIST_BYTES_MAX {
        return NodeInputs::NoList(format!(
            "{place}: the elements have {bytes} bytes; at most {LIST_BYTES_MAX} are allowed"
        ));
    }
    NodeInputs::Items(items)
}

impl std::fmt::Display for ListLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.pointer.as_str() {
            "" => write!(f, "the output of `{}`", self.node),
            at => write!(f, "`{at}` in the output of `{}`", self.node),
        }
    }
}

/// Maximum number of characters of a value to show in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// Describes the value that a condition tested.
fn describe_value(found: Option<&Value>) -> String {
    match found {
        None => "and there is no such value".to_owned(),
        Some(value) => {
            let text = value.to_string();
            let short: String = text.chars().take(SHOWN_CHARS_MAX).collect();
            let rest = if short.len() < text.len() { ".." } else { "" };
            format!("and it is {short}{rest}")
        }
    }
}

const fn json_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests;
