//! The facts of a call as CEL variables.

use std::collections::HashMap;

use anthill_contracts::ports::policy::CallFacts;
use cel::common::types::{
    CelBool, CelDouble, CelInt, CelList, CelMap, CelMapKey, CelNull, CelString, CelUInt,
};
use cel::common::value::Val;
use serde_json::Value;

/// The names of the variables, in the order of their values.
pub(super) const VARIABLES: [&str; 10] = [
    "args",
    "tool",
    "effect",
    "tenant",
    "bundle",
    "role",
    "spent",
    "untrusted",
    "draft",
    "undo",
];

/// The fields of `spent`, in the order of their values.
pub(super) const SPENT_FIELDS: [&str; 6] =
    ["usd", "tokens_in", "tokens_out", "tool_calls", "steps", "writes"];

type BoxedVal<'a> = Box<dyn Val + 'a>;

/// The values of the variables for one call. Strings are borrowed.
pub(crate) struct Variables<'a>([BoxedVal<'a>; VARIABLES.len()]);

impl<'a> Variables<'a> {
    pub(crate) fn from_facts(facts: &CallFacts<'a>) -> Self {
        let text = |text: &'a str| Box::new(CelString::from(text)) as BoxedVal<'a>;
        let flag = |flag| Box::new(CelBool::from(flag)) as BoxedVal<'a>;
        let spent: [BoxedVal<'a>; SPENT_FIELDS.len()] = [
            Box::new(CelDouble::from(facts.spent.usd_micro as f64 / 1e6)),
            count_value(facts.spent.tokens_in),
            count_value(facts.spent.tokens_out),
            count_value(facts.spent.tool_calls),
            count_value(facts.spent.steps),
            count_value(facts.writes),
        ];
        Self([
            json_to_cel(facts.args),
            text(facts.tool),
            text(facts.effect.as_str()),
            text(facts.tenant.as_str()),
            text(facts.bundle),
            text(facts.role),
            map_value(SPENT_FIELDS.into_iter().zip(spent)),
            flag(facts.is_untrusted),
            flag(facts.is_draft),
            flag(facts.is_undo),
        ])
    }

    pub(super) fn get(&self, name: &str) -> Option<&dyn Val> {
        let index = VARIABLES.iter().position(|known| *known == name)?;
        Some(&*self.0[index])
    }
}

/// Converts a count to a CEL `int` if it fits, because that is the type of a literal such as `1`.
fn count_value<'a>(count: u64) -> BoxedVal<'a> {
    match i64::try_from(count) {
        Ok(count) => Box::new(CelInt::from(count)),
        Err(_) => Box::new(CelUInt::from(count)),
    }
}

fn map_value<'a>(entries: impl Iterator<Item = (&'a str, BoxedVal<'a>)>) -> BoxedVal<'a> {
    let entries = entries.map(|(key, value)| (CelMapKey::from(key), value));
    Box::new(CelMap::from(entries.collect::<HashMap<_, _>>()))
}

fn json_to_cel(value: &Value) -> BoxedVal<'_> {
    match value {
        Value::Null => Box::new(CelNull),
        Value::Bool(flag) => Box::new(CelBool::from(*flag)),
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(unsigned), _) => count_value(unsigned),
            (None, Some(negative)) => Box::new(CelInt::from(negative)),
            // Ordering a NaN always fails, which denies the call.
            (None, None) => Box::new(CelDouble::from(number.as_f64().unwrap_or(f64::NAN))),
        },
        Value::String(text) => Box::new(CelString::from(text.as_str())),
        Value::Array(items) => Box::new(CelList::from(items.iter().map(json_to_cel).collect::<Vec<_>>())),
        Value::Object(fields) => map_value(
            fields
                .iter()
                .map(|(key, value)| (key.as_str(), json_to_cel(value))),
        ),
    }
}
