//! Rendering the question of an `ask` node, and showing what it is about.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_bundle::roles::render_question;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::job::event::Wording;
use anthill_contracts::job::spec::JobSpec;
use serde_json::{Map, Value};

use super::Output;

/// Maximum length of a question, and of each output shown with it, in bytes.
const SHOWN_BYTES_MAX: usize = 8 * 1024;

/// A question before it is rendered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuestionDraft {
    /// The node's instructions.
    pub template: String,
    /// The job, for its goal and parameters.
    pub spec: Arc<JobSpec>,
    /// The nodes that it depends on, by the names that their plan gave them.
    pub subjects: BTreeMap<String, Subject>,
}

/// The output of a node, or the outputs of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The outputs.
    pub outputs: Vec<Output>,
    /// Whether the node is a map.
    pub is_list: bool,
}

impl QuestionDraft {
    pub(super) fn bodies(&self) -> impl Iterator<Item = Digest> {
        let outputs = self.subjects.values().flat_map(|subject| &subject.outputs);
        outputs.map(|output| output.body)
    }

    /// Renders it. A question that is no valid template is asked as written, with the error beside it.
    pub(super) fn wording(&self, bodies: &BTreeMap<Digest, Blob>) -> Wording {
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
            Value::String(text) => (name.clone(), truncated(text.clone())),
            value => (name.clone(), truncated(format!("{value:#}"))),
        });
        let mut about: BTreeMap<String, String> = about.collect();
        let mut values = outputs.clone();
        values.insert("outputs".to_owned(), outputs.into());
        values.insert("goal".to_owned(), self.spec.goal.clone().into());
        values.insert("params".to_owned(), self.spec.all_params().into());
        let text = render_question(&self.template, &values.into()).unwrap_or_else(|error| {
            about.insert("template error".to_owned(), truncated(error));
            self.template.clone()
        });
        Wording {
            text: truncated(text),
            about,
        }
    }
}

fn truncated(mut text: String) -> String {
    if text.len() > SHOWN_BYTES_MAX {
        let bytes = text.len();
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        text = format!("{text}\n[truncated: {bytes} bytes in all]");
    }
    text
}
