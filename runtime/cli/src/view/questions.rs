//! Questions that wait for a person, each with the command that answers it.

use std::collections::BTreeMap;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::TaskRow;
use serde::Serialize;

use crate::call::Call;
use crate::view::exact;
use crate::words;

/// A question that waits for its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OpenQuestion {
    /// The node that asks.
    pub node: String,
    /// The question.
    pub text: String,
    /// The outputs that it is about, by node.
    pub about: BTreeMap<String, String>,
    /// The answers that are possible; without any, every text is.
    pub choices: Vec<String>,
    /// When the time for an answer is over, where it ever is.
    pub until: Option<Timestamp>,
    /// The command that answers it, with `ANSWER` in the place of the answer.
    pub command: String,
}

impl OpenQuestion {
    /// Those of a job's tasks, with commands that are called like this.
    pub fn of(tasks: &[TaskRow], (job_id, call): (JobId, &Call)) -> Vec<Self> {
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

    /// For people: the question, what may be answered until when, and what it is about.
    pub fn lines(&self) -> Vec<String> {
        let choices = match self.choices.as_slice() {
            [] => String::new(),
            choices => format!(" ({})", words::either(choices)),
        };
        let until = self.until.map(|until| format!("until {}", words::moment(until)));
        let text = exact::line(self.text.trim());
        let question = format!("{}: {text}{choices}", self.node);
        let about = self.about.iter();
        let about = about.flat_map(|(node, output)| {
            // The margin keeps an output from imitating the lines around it.
            let lines = output
                .trim_end()
                .lines()
                .map(|line| format!("| {}", exact::line(line)));
            std::iter::once(format!("about {node}:")).chain(lines)
        });
        std::iter::once(question).chain(about).chain(until).collect()
    }
}
