//! Questions that wait for a person, each with the command that answers it.

use std::collections::BTreeMap;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::TaskRow;
use serde::Serialize;

use crate::display;
use crate::invocation::CliInvocation;
use crate::view::escape;

/// An unanswered question of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OpenQuestion {
    /// The plan node that asked the question.
    pub node: String,
    pub text: String,
    /// The outputs that the question refers to, by plan node.
    pub about: BTreeMap<String, String>,
    /// The allowed answers. If empty, any text is accepted.
    pub choices: Vec<String>,
    /// The deadline for an answer, if any.
    pub until: Option<Timestamp>,
    /// The command that answers the question, with the placeholder `ANSWER`.
    pub command: String,
}

impl OpenQuestion {
    /// Returns the open questions of a job's tasks. Their commands use the invocation `call`.
    pub fn of(tasks: &[TaskRow], (job_id, call): (JobId, &CliInvocation)) -> Vec<Self> {
        let open = tasks.iter().filter(|task| !task.status.is_terminal());
        let asked = open.filter_map(|task| Some((&task.node, task.question.as_deref()?)));
        let asked = asked.filter(|(_, question)| question.answer.is_none());
        let told = asked.map(|(node, question)| Self {
            node: node.clone(),
            text: question.text.clone(),
            about: question.about.clone(),
            choices: question.choices.clone(),
            until: question.until,
            command: call.command(&format!("job answer {job_id} {node} ANSWER")),
        });
        told.collect()
    }

    /// Formats the question with its choices, the outputs that it refers to, and its deadline.
    pub fn lines(&self) -> Vec<String> {
        let choices = match self.choices.as_slice() {
            [] => String::new(),
            choices => format!(" ({})", display::join_with_or(choices)),
        };
        let until = self
            .until
            .map(|until| format!("until {}", display::timestamp(until)));
        let text = escape::line(self.text.trim());
        let question = format!("{}: {text}{choices}", self.node);
        let about = self.about.iter();
        let about = about.flat_map(|(node, output)| {
            // Prefix each line with `|`, so that an output cannot pass for the command's own text.
            let lines = output
                .trim_end()
                .lines()
                .map(|line| format!("| {}", escape::line(line)));
            std::iter::once(format!("about {node}:")).chain(lines)
        });
        std::iter::once(question).chain(about).chain(until).collect()
    }
}
