//! People's corrections of rows. A correction becomes the row's result when its table runs again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_actors::step_agent::AgentPorts;
use anthill_bundle::right_answer;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::rows::OutputField;
use anthill_contracts::ports::store::Memo;
use anthill_text::long_integer;
use serde_json::Value;

use crate::lead::machine::MemoLookup;

/// The corrected results of the rows whose workers have not started yet.
#[derive(Clone, Default)]
pub(super) struct Corrections(Arc<Mutex<BTreeMap<TaskId, Vec<u8>>>>);

impl Corrections {
    /// If a person has corrected a row, applies the correction to the row's earlier result and stores it for the row's
    /// worker. Does nothing if the corrected result is invalid, or if the job does not reuse results.
    pub(super) async fn prepare(&self, ports: &AgentPorts, lookup: &MemoLookup, memo: &Memo) {
        let correcting = async {
            lookup.spec.rows.as_ref().filter(|rows| !rows.fresh)?;
            let fields = &lookup.spec.table()?.layout.fields;
            let role = ports.roles.get(lookup.node.role.as_ref()?)?;
            let correction = ports
                .knowledge
                .correction(&lookup.spec.tenant, memo.task_id)
                .await?;
            let earlier = ports.store.blob(memo.output).await.ok()?;
            let schema = role
                .contract(false)
                .map_or(&Value::Null, |contract| &contract.schema.schema);
            let values = right_answer::values(schema, &correction)?;
            let body = apply(values, fields, earlier.bytes())?;
            role.violations(&body).is_empty().then_some(body)
        };
        if let Some(body) = correcting.await {
            self.0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(lookup.task_id, body);
        }
    }

    pub(super) fn take(&self, task_id: TaskId) -> Option<Vec<u8>> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&task_id)
    }
}

/// Sets the corrected fields of a result. Text takes the type of the value that it replaces.
fn apply(values: Vec<(String, Value)>, fields: &[OutputField], earlier: &[u8]) -> Option<Vec<u8>> {
    let mut result = long_integer::parse(earlier).unwrap_or_default();
    for (name, corrected) in values {
        let text = corrected
            .as_str()
            .map_or_else(|| corrected.to_string(), str::to_owned);
        let Some(key) = &fields.iter().find(|field| field.name() == name)?.key else {
            return Some(text.into_bytes());
        };
        let value = result.as_object_mut()?.entry(key).or_insert(Value::Null);
        *value = match value {
            _ if !corrected.is_string() => corrected,
            Value::Null if text.is_empty() => Value::Null,
            Value::String(_) | Value::Null => Value::String(text),
            Value::Bool(_) => Value::Bool(text.to_lowercase().parse().ok()?),
            _ => long_integer::parse(text.as_bytes()).ok()?,
        };
    }
    serde_json::to_vec(&result).ok()
}
