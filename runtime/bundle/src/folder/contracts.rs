//! Reads the JSON Schemas in `contracts/`, and checks the roles' references to them.

use std::sync::Arc;

use anthill_contracts::job::bundle::{JSON, RoleRunner, RoleSpec, TEXT};
use anthill_contracts::job::shape::SELECTION;
use serde_json::Value;

use super::BundleReader;
use crate::contract::Contract;
use crate::parse_file;
use crate::roles::OPINION;

impl BundleReader<'_> {
    pub(super) fn read_contracts(&mut self) {
        for (path, name, bytes) in self.files_in("contracts", ".json") {
            if !self.enter_file(path, &name) {
                continue;
            }
            let Some(text) = self.decode_text(bytes) else {
                continue;
            };
            let parsed = parse_file::parse_json::<Value>(&text);
            match parsed.map(|schema| parse_file::long_integers::exact_schema(schema, &text)) {
                Err(misread) => self.report_parse_error(&misread),
                Ok(schema) if self.runtime.skips_checks => {
                    self.parsed.bundle.contracts.insert(name, Arc::new(schema));
                }
                Ok(schema) => match Contract::new(&name, Arc::new(schema.clone())) {
                    Ok(_) => drop(self.parsed.bundle.contracts.insert(name, Arc::new(schema))),
                    Err(error) => {
                        let remedy = "write a JSON Schema (2020-12), such as {\"type\": \"object\"}";
                        let line = error_line(&text, &error);
                        self.error(line, format!("invalid JSON Schema: {error}"), remedy);
                    }
                },
            }
        }
    }

    /// Returns the schema of a tool's arguments, given either inline or as the name of a contract.
    pub(super) fn argument_schema(&mut self, given: &Value, line: usize) -> Option<Arc<Value>> {
        if let Value::String(contract) = given {
            return self.contract_schema(contract, line);
        }
        let schema = Arc::new(given.clone());
        if let Err(error) = Contract::new("arguments", Arc::clone(&schema)) {
            self.error(
                line,
                format!("invalid JSON Schema: {error}"),
                "name a contract, or write a table such as `{ type = \"object\" }`",
            );
            return None;
        }
        Some(schema)
    }

    pub(super) fn check_role_contracts(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize) {
        // The output of a composer or a native role needs no schema, because its code is responsible for it.
        let is_native = matches!(role.run, RoleRunner::Native(_));
        let output = (role.compose.is_none() && !is_native).then_some(&role.output);
        let named = output.map(|name| ("output", name));
        let answer = role.answer.as_ref().map(|name| ("answer", name));
        for (key, name) in named.into_iter().chain(answer) {
            let schema = self.parsed.bundle.contracts.get(name);
            let kind = schema.and_then(|schema| schema["type"].as_str().map(str::to_owned));
            if role.run == RoleRunner::Model
                && let Some(kind) = kind.filter(|kind| kind != "object")
            {
                self.error(
                    at(key),
                    format!(
                        "the contract `{name}` has the type `{kind}`, but a model must respond with an object"
                    ),
                    "wrap it: {\"type\": \"object\", \"properties\": ..}",
                );
                continue;
            }
            let is_known = matches!(name.as_str(), TEXT | JSON | OPINION | SELECTION)
                || self.parsed.bundle.contracts.contains_key(name)
                || self.files.contains_key(&format!("contracts/{name}.json"));
            if !is_known {
                self.report_missing_contract(name, at(key));
            }
        }
    }

    /// Reports that the contract named on `line` does not exist.
    pub(super) fn report_missing_contract(&mut self, name: &str, line: usize) {
        let remedy = match name.strip_suffix(".json") {
            Some(name) => format!("use only its name: `{name}`"),
            None => format!("add `contracts/{name}.json`, or use `text` or `json`"),
        };
        self.error(line, format!("contract `{name}` not found"), remedy);
    }
}

/// Returns the 1-based line of the JSON value that an error such as `/properties/name: ..` refers to.
fn error_line(text: &str, error: &str) -> usize {
    let path = error.split(": ").next().filter(|path| path.starts_with('/'));
    let mut at = 0;
    for key in path.into_iter().flat_map(|path| path.split('/').skip(1)) {
        // An array element has no key to search for.
        at += text[at..].find(&format!("\"{key}\"")).unwrap_or_default();
    }
    text[..at].matches('\n').count() + 1
}
