//! The native role that combines outputs, so that a bundle with one per-item role needs no second role.

use anthill_contracts::digest::Blob;
use anthill_contracts::job::artifact::encode_body;
use anthill_contracts::job::bundle::{JSON, RoleInput, RoleRunner, RoleSpec, TEXT};
use anthill_contracts::ports::native::{AnswerError, NativeRole, TaskView};
use anthill_contracts::ports::sources::InputSources;
use anthill_text::long_integer;
use serde_json::Value;

/// The registered name of the native role. A bundle that needs it gets a role of the same name.
pub const JOIN: &str = "join";

/// Combines outputs: as a JSON list if all are objects or arrays, and otherwise by concatenation.
pub struct Join;

impl NativeRole for Join {
    fn work(&self, task: &TaskView, _: &dyn InputSources) -> Result<Vec<u8>, AnswerError> {
        let value = |output: &Blob| match long_integer::parse(output.bytes()) {
            Ok(value @ (Value::Object(_) | Value::Array(_))) => Some(value),
            Ok(_) | Err(_) => None,
        };
        let values: Option<Vec<Value>> = task.outputs.iter().map(value).collect();
        Ok(match values.filter(|values| !values.is_empty()) {
            Some(values) => encode_body(&values),
            None => task.outputs.iter().flat_map(Blob::bytes).copied().collect(),
        })
    }
}

/// Returns a role that joins outputs of the contract `outputs`.
pub fn join_role(outputs: &str) -> RoleSpec {
    RoleSpec {
        description: "Puts the outputs of others together.".to_owned(),
        run: RoleRunner::Native(JOIN.to_owned()),
        input: RoleInput::Outputs,
        output: if outputs == TEXT { TEXT } else { JSON }.to_owned(),
        ..RoleSpec::default()
    }
}
