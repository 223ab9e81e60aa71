//! The anthill program, extended with a role, a composer and a check that are written in Rust.
//!
//! ```sh
//! cargo run --example native -- run examples/native/job.toml
//! ```
//!
//! The bundle beside this file refers to them by name. Plans, budgets, the journal and knowledge work as for any other
//! role.

use std::process::ExitCode;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::{Violation, encode_body};
use anthill_contracts::job::listed_inputs;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::{
    AnswerError, CheckVerdict, Composer, Composition, NativeCheck, NativeError, NativeRegistry, NativeRole,
    PromptMaterial, PromptPiece, TaskView, ValidatedAnswer, WorkView,
};
use anthill_contracts::ports::sources::InputSources;
use serde_json::{Value, json};

fn main() -> ExitCode {
    let natives = NativeRegistry::default()
        .role("example/outline", Outline)
        .composer("example/opening", Opening)
        .check("example/short", Short);
    anthill::run_with(std::env::args_os(), natives)
}

/// A role that lists a document's headings in order, without calling a model.
struct Outline;

impl NativeRole for Outline {
    fn work(&self, task: &TaskView, sources: &dyn InputSources) -> Result<Vec<u8>, AnswerError> {
        let slice = task
            .document()
            .ok_or_else(|| AgentFailure::defect("it needs a document"))?;
        let mut headings: Vec<String> = listed_inputs::read(sources, slice)?
            .into_iter()
            .filter_map(|passage| passage.heading)
            .collect();
        headings.dedup();
        Ok(encode_body(&json!({ "path": slice.path, "headings": headings })))
    }
}

/// A composer that shows the model only the first passage of a document, and prefixes its answer with the document's
/// path.
struct Opening;

struct Opened {
    path: String,
    text: String,
}

impl Composer for Opening {
    fn begin(
        &self,
        task: &TaskView,
        sources: &dyn InputSources,
    ) -> Result<Box<dyn Composition>, NativeError> {
        let slice = task
            .document()
            .ok_or_else(|| AgentFailure::defect("it needs a document"))?;
        let mut passages = listed_inputs::read(sources, slice)?.into_iter();
        Ok(Box::new(Opened {
            path: slice.path.clone(),
            text: passages.next().map_or_default(|passage| passage.text),
        }))
    }

    fn for_critic(&self, _: &[u8]) -> Option<PromptMaterial> {
        None
    }
}

impl Composition for Opened {
    fn material(&self) -> PromptMaterial {
        PromptMaterial {
            pieces: vec![PromptPiece {
                text: self.text.clone(),
                heading: None,
                data: json!({ "text": self.text }),
            }],
            list: "openings",
            ..PromptMaterial::default()
        }
    }

    fn compose(&self, answer: ValidatedAnswer<'_>, _: &dyn InputSources) -> Result<Vec<u8>, AnswerError> {
        let said = answer.value.as_str().unwrap_or_default().trim();
        Ok(format!("{}: {said}\n", self.path).into_bytes())
    }
}

/// A check that rejects work with more words than the job's params allow.
struct Short;

impl NativeCheck for Short {
    fn check(&self, work: &WorkView, _: &dyn InputSources) -> Result<CheckVerdict, NativeError> {
        let params = work.spec.all_params();
        let words_max = params
            .get("words_max")
            .and_then(Value::as_u64)
            .unwrap_or(u64::MAX);
        let words = String::from_utf8_lossy(work.body.bytes())
            .split_whitespace()
            .count();
        let is_long = words as u64 > words_max;
        let violations = is_long.then(|| Violation {
            reason: ReasonCode::TooLong,
            detail: format!("{words} words; at most {words_max} are allowed"),
        });
        Ok(CheckVerdict {
            violations: violations.into_iter().collect(),
            score_milli: None,
        })
    }
}
