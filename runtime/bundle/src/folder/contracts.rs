//! Reads the JSON Schemas in `contracts/`, and checks the roles' references to them.

use std::sync::Arc;

use anthill_contracts::job::bundle::{JSON, RoleSpec, Run, TEXT};
use anthill_contracts::job::shape::SELECTION;
use serde_json::Value;

use super::Reader;
use crate::contract::Contract;
use crate::roles::OPINION;
use crate::written;

impl Reader<'_> {
    pub(super) fn contracts(&mut self) {
        for (path, name, bytes) in self.named("contracts", ".json") {
            if !self.begin(path, &name) {
                continue;
            }
            let Some(text) = self.text(bytes) else { continue };
            match written::parse_json::<Value>(&text) {
                Err(misread) => self.misread(&misread),
                Ok(schema) if self.known.skips_checks => {
                    self.reading.bundle.contracts.insert(name, Arc::new(schema));
                }
                Ok(schema) => match Contract::new(&name, Arc::new(schema.clone())) {
                    Ok(_) => drop(self.reading.bundle.contracts.insert(name, Arc::new(schema))),
                    Err(error) => {
                        let remedy = "write a JSON Schema (2020-12), such as {\"type\": \"object\"}";
                        let line = line_at(&text, &error);
                        self.flaw(line, format!("invalid JSON Schema: {error}"), remedy);
                    }
                },
            }
        }
    }

    /// Returns the schema of a tool's arguments, which its file names or contains.
    pub(super) fn arguments(&mut self, given: &Value, line: usize) -> Option<Arc<Value>> {
        if let Value::String(contract) = given {
            return self.schema(contract, line);
        }
        let schema = Arc::new(given.clone());
        if let Err(error) = Contract::new("arguments", Arc::clone(&schema)) {
            self.flaw(
                line,
                format!("invalid JSON Schema: {error}"),
                "name a contract, or write a table such as `{ type = \"object\" }`",
            );
            return None;
        }
        Some(schema)
    }

    pub(super) fn contracts_of(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize) {
        // The output of a composer or a native role needs no schema, because its code is responsible for it.
        let is_native = matches!(role.run, Run::Native(_));
        let output = (role.compose.is_none() && !is_native).then_some(&role.output);
        let named = output.map(|name| ("output", name));
        let answer = role.answer.as_ref().map(|name| ("answer", name));
        for (key, name) in named.into_iter().chain(answer) {
            let schema = self.reading.bundle.contracts.get(name);
            let kind = schema.and_then(|schema| schema["type"].as_str().map(str::to_owned));
            if role.run == Run::Model
                && let Some(kind) = kind.filter(|kind| kind != "object")
            {
                self.flaw(
                    at(key),
                    format!(
                        "the contract `{name}` has the type `{kind}`, but a model must respond with an object"
                    ),
                    "wrap it: {\"type\": \"object\", \"properties\": ..}",
                );
                continue;
            }
            let is_known = matches!(name.as_str(), TEXT | JSON | OPINION | SELECTION)
                || self.reading.bundle.contracts.contains_key(name)
                || self.files.contains_key(&format!("contracts/{name}.json"));
            if !is_known {
                self.no_contract(name, at(key));
            }
        }
    }

    /// Reports that the contract named on `line` does not exist.
    pub(super) fn no_contract(&mut self, name: &str, line: usize) {
        let remedy = match name.strip_suffix(".json") {
            Some(name) => format!("use only its name: `{name}`"),
            None => format!("add `contracts/{name}.json`, or use `text` or `json`"),
        };
        self.flaw(line, format!("contract `{name}` not found"), remedy);
    }
}

/// Returns the 1-based line of the JSON value that an error such as `/properties/name: ..` refers to.
fn line_at(text: &str, error: &str) -> usize {
    let path = error.split(": ").next().filter(|path| path.starts_with('/'));
    let mut at = 0;
    for key in path.into_iter().flat_map(|path| path.split('/').skip(1)) {
        // An array element has no key to search for.
        at += text[at..].find(&format!("\"{key}\"")).unwrap_or_default();
    }
    text[..at].matches('\n').count() + 1
}
