//! The default composer, for a role that names none. The model is shown the task's input, and its answer is the output.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::artifact::{Violation, encode_body};
use anthill_contracts::job::bundle::{RoleInput, RoleRunner, TEXT};
use anthill_contracts::job::listed_inputs;
use anthill_contracts::job::plan::MapItem;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::{
    AnswerError, Composer, Composition, NativeError, PieceRanking, PromptMaterial, PromptPiece, TaskView,
    ValidatedAnswer,
};
use anthill_contracts::ports::sources::InputSources;
use anthill_text::long_integer;
use serde_json::{Map, Value, json};

/// The `PromptMaterial` kind for a table row, and also the key that holds the row in the material's data. A row is not stored
/// as a `PromptPiece`, because pieces may be omitted from a prompt.
pub(crate) const ROW_KEY: &str = "row";

/// The key in `PromptMaterial::words` that holds the name of the input document or chunk.
pub(crate) const DOCUMENT_KEY: &str = "#document";

/// The key under which a role that proposes changes receives the artifact to change.
pub(crate) const TARGET_KEY: &str = "target";

#[derive(Debug, Clone)]
pub(crate) struct DefaultComposer {
    pub(crate) input: RoleInput,
    /// The name of the output's contract.
    pub(crate) output: String,
    /// Whether empty text is a valid output. From a program it means that nothing was found, but from a model it is a
    /// failure.
    pub(crate) may_be_empty: bool,
}

struct DefaultComposition {
    material: PromptMaterial,
    requires_text: bool,
}

impl Composer for DefaultComposer {
    fn begin(
        &self,
        task: &TaskView,
        sources: &dyn InputSources,
    ) -> Result<Box<dyn Composition>, NativeError> {
        let mut material = match (self.input, &task.item) {
            (_, Some(item)) if task.spec.rows.is_some() => {
                let mut material = material(ROW_KEY, "");
                material
                    .data
                    .insert(ROW_KEY.to_owned(), item.value.clone().unwrap_or_default());
                material
            }
            (RoleInput::Item, Some(item)) => match &item.document {
                Some(slice) => PromptMaterial {
                    pieces: listed_inputs::read(sources, slice)?
                        .into_iter()
                        .map(passage_piece)
                        .collect(),
                    ranking: PieceRanking::ByQuestion,
                    words: Map::from_iter([(DOCUMENT_KEY.to_owned(), json!(item.label))]),
                    ..material("document", "passages")
                },
                None => PromptMaterial {
                    pieces: vec![item_piece(item)],
                    ..material("item", "items")
                },
            },
            (RoleInput::Outputs, _) => PromptMaterial {
                pieces: task.outputs.iter().map(output_piece).collect(),
                ..material("outputs", "outputs")
            },
            _ => material("goal", ""),
        };
        if let Some(target) = &task.target {
            material
                .data
                .insert(TARGET_KEY.to_owned(), output_piece(target).data);
        }
        Ok(Box::new(DefaultComposition {
            material,
            requires_text: self.output == TEXT && !self.may_be_empty,
        }))
    }

    fn for_critic(&self, body: &[u8]) -> Option<PromptMaterial> {
        let text = String::from_utf8_lossy(body);
        let text = text.trim();
        let material = PromptMaterial {
            pieces: vec![text_piece(text.to_owned())],
            ..material("judge", "works")
        };
        (!text.is_empty()).then_some(material)
    }
}

impl Composition for DefaultComposition {
    fn material(&self) -> PromptMaterial {
        self.material.clone()
    }

    fn compose(&self, answer: ValidatedAnswer<'_>, _: &dyn InputSources) -> Result<Vec<u8>, AnswerError> {
        let Value::String(text) = &answer.value else {
            return Ok(encode_body(&answer.value));
        };
        let text = text.trim();
        if self.requires_text && text.is_empty() {
            return Err(AnswerError::Violations(vec![Violation {
                reason: ReasonCode::ContractViolation,
                detail: "the answer is empty".to_owned(),
            }]));
        }
        Ok(format!("{text}\n").into_bytes())
    }
}

fn material(kind: &str, list: &'static str) -> PromptMaterial {
    let mut data = Map::new();
    data.insert("kind".to_owned(), kind.into());
    PromptMaterial {
        data,
        list,
        ..PromptMaterial::default()
    }
}

fn passage_piece(passage: anthill_contracts::job::document::Passage) -> PromptPiece {
    PromptPiece {
        data: json!(passage),
        text: passage.text,
        heading: passage.heading,
    }
}

fn text_piece(text: String) -> PromptPiece {
    PromptPiece {
        data: json!({ "text": text }),
        text,
        heading: None,
    }
}

/// Converts an item that is not a document to a piece: structured data for a non-string value, and text otherwise.
fn item_piece(item: &MapItem) -> PromptPiece {
    let text = item.text().into_owned();
    match &item.value {
        Some(value) if !value.is_string() => PromptPiece {
            data: value.clone(),
            text,
            heading: None,
        },
        _ => text_piece(text),
    }
}

/// Converts another agent's output to a piece, as structured data if it is valid JSON.
fn output_piece(output: &Blob) -> PromptPiece {
    let text = String::from_utf8_lossy(output.bytes()).trim().to_owned();
    let data = long_integer::parse(output.bytes());
    PromptPiece {
        data: data.unwrap_or_else(|_| Value::from(text.as_str())),
        text,
        heading: None,
    }
}

/// Returns the registered composer that a role names, or the default composer if it names none.
pub(crate) fn composer_for_role(
    natives: &anthill_contracts::ports::native::NativeRegistry,
    role: &anthill_contracts::job::bundle::RoleSpec,
) -> Option<Arc<dyn Composer>> {
    match &role.compose {
        Some(name) => natives.composer_named(name).cloned(),
        None => Some(Arc::new(DefaultComposer {
            input: role.input,
            output: role.output.clone(),
            may_be_empty: role.run != RoleRunner::Model,
        })),
    }
}
