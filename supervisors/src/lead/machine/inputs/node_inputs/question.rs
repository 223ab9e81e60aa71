//! Renders the question of an `ask` node, together with the outputs that it is about.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_bundle::roles::render_question;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::event::RenderedQuestion;
use anthill_contracts::job::spec::JobSpec;
use serde_json::{Map, Value};

use super::OutputRef;

/// Maximum length of a question, and of each output shown with it, in bytes.
const SHOWN_BYTES_MAX: usize = 8 * 1024;

/// A question template with the data needed to render it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuestionDraft {
    /// The node's instructions.
    pub template: String,
    /// The job's spec, which supplies the goal and parameters.
    pub spec: Arc<JobSpec>,
    /// The outputs of the node's dependencies. Keys are the node IDs as written in the plan or subplan that defines them.
    pub subjects: BTreeMap<String, QuestionSubject>,
}

/// The output of a plan node, or the outputs of a `map` node, that a question is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuestionSubject {
    pub outputs: Vec<OutputRef>,
    /// Whether the node is a `map`.
    pub is_list: bool,
}

impl QuestionDraft {
    pub(super) fn digests(&self) -> impl Iterator<Item = Digest> {
        let outputs = self.subjects.values().flat_map(|subject| &subject.outputs);
        outputs.map(|output| output.body)
    }

    /// Renders the question. An invalid template is used verbatim, and its error is attached.
    pub(super) fn render(&self, bodies: &BTreeMap<Digest, Blob>) -> RenderedQuestion {
        let outputs = self.subjects.iter().map(|(name, subject)| {
            let mut values = subject.outputs.iter().map(|output| output.value(bodies));
            let value = if subject.is_list {
                values.collect()
            } else {
                values.next().unwrap_or_default()
            };
            (name.clone(), value)
        });
        let outputs: Map<String, Value> = outputs.collect();
        let about = outputs.iter().map(|(name, value)| match value {
            Value::String(text) => (name.clone(), truncate(text.clone())),
            value => (name.clone(), truncate(format!("{value:#}"))),
        });
        let mut about: BTreeMap<String, String> = about.collect();
        let mut values = outputs.clone();
        values.insert("outputs".to_owned(), outputs.into());
        values.insert("goal".to_owned(), self.spec.goal.clone().into());
        values.insert("params".to_owned(), self.spec.all_params().into());
        let text = render_question(&self.template, &values.into()).unwrap_or_else(|error| {
            about.insert("template error".to_owned(), truncate(error));
            self.template.clone()
        });
        RenderedQuestion {
            text: truncate(text),
            about,
        }
    }
}

fn truncate(mut text: String) -> String {
    if text.len() > SHOWN_BYTES_MAX {
        let bytes = text.len();
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        text = format!("{text}\n[truncated: {bytes} bytes in all]");
    }
    text
}
