//! The table-related parts of a role: its output `fields`, and the columns that its prompt refers to.

use std::sync::Arc;

use anthill_contracts::job::bundle::{RoleSpec, TEXT, fields_contract_name};
use serde_json::{Map, Value, json};

use super::{BundleReader, line_of};
use crate::contract::Contract;

/// The keywords allowed in a field's schema. JSON Schema itself would ignore a misspelled one.
const KEYWORDS: &str = "type enum const description title default examples format pattern minLength maxLength minimum maximum exclusiveMinimum \
    exclusiveMaximum multipleOf items minItems maxItems uniqueItems properties required additionalProperties anyOf oneOf allOf not";

impl BundleReader<'_> {
    /// Derives a role's output contract from its `fields`, and its columns from its prompt.
    pub(super) fn apply_fields(
        &mut self,
        name: &str,
        role: &mut RoleSpec,
        fields: &Map<String, Value>,
        head: &str,
    ) {
        if !role.verbatim {
            substitute_columns(role, fields);
        }
        if fields.is_empty() {
            return;
        }
        let line = line_of(head, "fields") + 1;
        let contract = fields_contract_name(name);
        if role.output != TEXT
            || role.answer.is_some()
            || self.parsed.bundle.contracts.contains_key(&contract)
        {
            return self.error(
                line,
                format!("`fields` excludes `output`, `answer` and a contract `{contract}`"),
                "remove one of them",
            );
        }
        match output_schema(fields, head) {
            Ok(schema) => {
                role.output.clone_from(&contract);
                self.parsed.bundle.contracts.insert(contract, schema);
            }
            Err(message) => self.error(
                line,
                message,
                "use `string`, `number`, `integer`, `boolean`, a list of values, a sentence or a JSON Schema",
            ),
        }
    }
}

/// Builds the output schema. Its `required` array keeps the fields in file order, because `properties` cannot.
fn output_schema(fields: &Map<String, Value>, head: &str) -> Result<Arc<Value>, String> {
    let mut properties = Map::new();
    for (name, form) in fields {
        let schema = field_schema(
            form,
            head.split_once(&format!("{name}: ["))
                .and_then(|(_, rest)| Some(rest.split_once(']')?.0)),
        )
        .map_err(|why| format!("invalid field `{name}`: {why}"))?;
        properties.insert(name.clone(), schema);
    }
    let written = head
        .split_once("fields:")
        .map_or(head, |(_, rest)| rest)
        .replace(['{', ','], " ")
        .replace(['"', '\''], "");
    let mut names: Vec<&String> = fields.keys().collect();
    names.sort_by_key(|name| written.find(&format!(" {name}:")));
    let schema = Arc::new(
        json!({ "type": "object", "properties": properties, "required": names, "additionalProperties": false }),
    );
    Contract::new("fields", Arc::clone(&schema)).map(|_| schema)
}

/// Returns the schema of one field. `list` is the source text of its allowed values, if they are written in
/// brackets.
fn field_schema(form: &Value, list: Option<&str>) -> Result<Value, String> {
    let is_type = |form: &Value| {
        ["string", "number", "integer", "boolean"]
            .iter()
            .any(|name| form == name)
    };
    let written: Vec<&str> = list
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(|value| value.trim().trim_matches(['"', '\'']))
        .collect();
    Ok(match form {
        _ if is_type(form) => json!({ "type": form }),
        Value::String(sentence) if sentence.contains(' ') => {
            json!({ "type": "string", "description": sentence })
        }
        Value::Array(values) if !values.is_empty() => match &values[..] {
            [item] if is_type(item) || item.is_array() => {
                json!({ "type": "array", "items": field_schema(item, None)? })
            }
            _ if values.iter().all(Value::is_string) => json!({ "type": "string", "enum": values }),
            _ if values.iter().all(Value::is_i64) => json!({ "type": "integer", "enum": values }),
            // Use the values as written, because YAML reads `no` as false and `01` as 1.
            _ if written.len() == values.len() => json!({ "type": "string", "enum": written }),
            _ => return Err("put its values in quotes".to_owned()),
        },
        Value::Object(keys) => match keys
            .keys()
            .find(|key| !KEYWORDS.split(' ').any(|known| known == *key))
        {
            Some(key) => return Err(format!("unknown keyword `{key}`; allowed values go in `enum`")),
            None => form.clone(),
        },
        _ => return Err(format!("{form} is not a type")),
    })
}

/// Replaces each `{{ COLUMN }}` with the column's name. Cell values are data, so they appear only in the user message.
fn substitute_columns(role: &mut RoleSpec, fields: &Map<String, Value>) {
    let text = std::mem::take(&mut role.system);
    let statements = text
        .split("{%")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once("%}")?.0));
    let variables: Vec<&str> = statements
        .flat_map(|statement| statement.split([' ', ',', '=']))
        .chain(["loop", "params"])
        .collect();
    let mut rest = text.as_str();
    while let Some((before, (expression, after))) = rest
        .split_once("{{")
        .and_then(|(before, open)| Some((before, open.split_once("}}")?)))
    {
        let name = expression.trim();
        let is_literal = || text[..text.len() - after.len()].matches("raw %}").count() % 2 == 1;
        let is_variable = name
            .split(['.', '[', ' '])
            .next()
            .is_some_and(|first| variables.contains(&first));
        let quoted = name
            .strip_prefix("row[")
            .and_then(|name| name.strip_suffix(']'))
            .map(|name| name.trim_matches(['"', '\'']));
        let plain = name
            .strip_prefix("row.")
            .or((!fields.is_empty()).then_some(name))
            .filter(|name| !name.contains(['|', '"', '{']));
        match quoted.or(plain).filter(|_| !is_variable && !is_literal()) {
            Some(column) => {
                role.system.extend([before, "`", column, "`"]);
                if role.columns.iter().all(|known| known != column) {
                    role.columns.push(column.to_owned());
                }
            }
            None => role.system.extend([before, "{{", expression, "}}"]),
        }
        rest = after;
    }
    role.system += rest;
}
