//! The values that one output field allows, as people spell them.

use anthill_contracts::job::table::TableCell;
use anthill_text::long_integer;
use serde_json::Value;

use crate::parse_file::nearest;

/// Shorter words are one typo away from too many others.
const TYPO_CHARS_MIN: usize = 5;

/// The number of references and unions that are followed, because a schema may refer to itself.
const DEPTH_MAX: usize = 8;

const NUMBER_WORDS: &str = "none zero one two three four five six seven eight nine ten eleven twelve";

pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    /// The allowed values of the field, or of a list's items. Empty if they are not listed.
    pub(super) choices: Vec<TableCell>,
    schema: &'a Value,
    /// The JSON Schema type other than `null`, or an empty string if there is not exactly one.
    kind: &'a str,
    pub(super) may_be_empty: bool,
}

impl<'a> Field<'a> {
    /// Returns the fields of an output. One without properties has the single field `output`, as in a table.
    pub(super) fn all_in(root: &'a Value) -> Vec<Self> {
        let is_required = |name: &str| {
            root["required"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|own| own == name)
        };
        match root["properties"].as_object().filter(|fields| !fields.is_empty()) {
            Some(fields) => fields
                .iter()
                .map(|(name, schema)| Self::new(name, schema, root, is_required(name)))
                .collect(),
            None => vec![Self::new("output", root, root, true)],
        }
    }

    fn new(name: &'a str, schema: &'a Value, root: &'a Value, is_required: bool) -> Self {
        let (schema, is_nullable) = resolve(schema, root);
        let types = schema["type"]
            .as_array()
            .map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
        let (kind, has_null_type) = only_non_null(types, |kind| kind == "null");
        let kind = kind.and_then(Value::as_str).unwrap_or_default();
        let mut choices = match kind {
            "boolean" => Some(vec![true.into(), false.into()]),
            "array" => resolve(&schema["items"], root).0["enum"].as_array().cloned(),
            _ => schema["enum"].as_array().cloned(),
        }
        .unwrap_or_default();
        let may_be_empty = !is_required || is_nullable || has_null_type || choices.contains(&Value::Null);
        choices.retain(|choice| !choice.is_null());
        Self {
            name,
            choices: choices.into_iter().map(TableCell::from).collect(),
            schema,
            kind,
            may_be_empty,
        }
    }

    fn is_number(&self) -> bool {
        self.choices.is_empty() && matches!(self.kind, "number" | "integer")
    }

    /// Whether any text may be about this field.
    pub(super) fn is_free(&self) -> bool {
        self.kind == "array" || self.choices.is_empty() && !self.is_number()
    }

    /// Returns the allowed value that `text` spells.
    pub(super) fn choice(&self, text: &str) -> Option<&TableCell> {
        let word = normalize(strip_punctuation(text));
        let word = match (self.kind, word.as_str()) {
            ("boolean", "y" | "t") => "true",
            ("boolean", "n" | "f") => "false",
            (_, word) => word,
        };
        let agrees = |choice: &&TableCell, text: &str| choice.agrees_with(&TableCell::Text(text.to_owned()));
        let choices = || self.choices.iter();
        let exact = choices().find(|choice| choice.text() == text);
        let similar = || choices().find(|choice| agrees(choice, text));
        let loose = || choices().find(|choice| normalize(choice.text()) == word || agrees(choice, word));
        exact.or_else(similar).or_else(loose)
    }

    /// Returns the allowed value or number that `text` spells. Returns `None` for a free field.
    pub(super) fn read(&self, text: &str) -> Option<Value> {
        if self.is_number() {
            let number = long_integer::parse(text.as_bytes()).ok().filter(Value::is_number);
            return number.or_else(|| self.long_float(text).map(Value::from));
        }
        self.choice(text)
            .filter(|_| !self.is_free())
            .map(TableCell::value)
    }

    fn long_float(&self, text: &str) -> Option<f64> {
        long_integer::as_float(text.trim()).filter(|_| self.kind == "number")
    }

    /// Whether `text` gives an integer field a float that may have been rounded, as a spreadsheet's `1.23457E+18` is.
    fn is_inexact(&self, text: &str) -> bool {
        self.kind == "integer"
            && text.contains(['.', 'e', 'E'])
            && text.trim().parse().is_ok_and(long_integer::may_have_lost_digits)
    }

    fn is_left_empty(&self, text: &str) -> bool {
        self.may_be_empty && ["", "null"].contains(&text.trim())
    }

    /// Fails unless the field allows `text` as its whole value.
    pub(super) fn check_value(&self, text: &str) -> Result<(), String> {
        if self.choices.is_empty() || self.is_left_empty(text) {
            return if self.may_be_meant_by(text) {
                Ok(())
            } else {
                Err(self.reject(text))
            };
        }
        let items: Vec<TableCell> = match (self.kind, long_integer::parse(text.as_bytes())) {
            ("array", Ok(Value::Array(items))) => items.into_iter().map(TableCell::from).collect(),
            ("array", _) if self.choice(text).is_none() => text
                .split_terminator([',', ';', '|'])
                .map(|item| TableCell::Text(item.to_owned()))
                .collect(),
            _ => vec![TableCell::Text(text.to_owned())],
        };
        let rejected = items.iter().find(|item| self.choice(item.text()).is_none());
        rejected.map_or(Ok(()), |item| Err(self.reject(item.text())))
    }

    /// Whether `text` is not an allowed value, but is one typo away from one.
    pub(super) fn is_mistyped(&self, text: &str) -> bool {
        self.choice(text).is_none()
            && self
                .choices
                .iter()
                .any(|choice| is_typo(text.trim(), choice.text()))
    }

    pub(super) fn has_choice_in(&self, prose: &str) -> bool {
        self.choice(prose).is_some() || self.choices.iter().any(|choice| mentions(prose, choice.text()))
    }

    /// Whether prose may state a value of this field.
    pub(super) fn may_be_meant_by(&self, prose: &str) -> bool {
        let mentions_any = |words: &str| words.split(' ').any(|word| mentions(prose, word));
        if self.is_free() || self.is_left_empty(prose) {
            true
        } else if !self.is_number() {
            self.has_choice_in(prose) || self.kind == "boolean" && mentions_any("yes no")
        } else if let Ok(number) = prose.trim().parse::<f64>() {
            (self.kind == "number" || number.fract() == 0.0)
                && !self.is_inexact(prose)
                && (!long_integer::would_be_rounded(prose.trim()) || self.long_float(prose).is_some())
                && self.schema["minimum"].as_f64().is_none_or(|min| number >= min)
                && self.schema["maximum"].as_f64().is_none_or(|max| number <= max)
        } else {
            prose.contains(char::is_numeric) || mentions_any(NUMBER_WORDS)
        }
    }

    /// Whether prose answers a boolean with a word of its name, as "not spam" does for `is_spam`.
    pub(super) fn is_named_in(&self, prose: &str) -> bool {
        self.kind == "boolean"
            && self
                .name
                .split('_')
                .any(|word| word.len() > 2 && mentions(prose, word))
    }

    pub(super) fn reject(&self, text: &str) -> String {
        let text = text.trim();
        let choices: Vec<&str> = self.choices.iter().map(TableCell::text).collect();
        let expected = if choices.is_empty() {
            let whole = if self.kind == "integer" { "whole " } else { "" };
            let limits = [("from", "minimum"), ("up to", "maximum")].map(|(word, key)| {
                self.schema
                    .get(key)
                    .map_or_default(|limit| format!(" {word} {limit}"))
            });
            let advice = match long_integer::advice_for(Some(text)) {
                "" if self.is_inexact(text) => long_integer::FLOAT_ADVICE,
                advice => advice,
            };
            format!("a {whole}number{}{advice}", limits.concat())
        } else {
            let hint =
                nearest(text, choices.iter().copied()).map(|choice| format!("; did you mean `{choice}`?"));
            format!("one of {:.400}{}", choices.join(", "), hint.unwrap_or_default())
        };
        format!(
            "the answer has `{text:.80}` as `{}`: expected {expected}",
            self.name
        )
    }
}

/// Follows references and unions with `null`. Returns the remaining schema, and whether `null` was allowed.
fn resolve<'a>(mut schema: &'a Value, root: &'a Value) -> (&'a Value, bool) {
    let mut is_nullable = false;
    for _ in 0..DEPTH_MAX {
        let target = schema["$ref"]
            .as_str()
            .and_then(|path| root.pointer(path.strip_prefix('#')?));
        let branches = ["anyOf", "oneOf", "allOf"]
            .iter()
            .find_map(|key| schema[key].as_array());
        let (branch, has_null) = only_non_null(branches.map_or(&[], Vec::as_slice), |branch| {
            branch["type"] == "null"
        });
        is_nullable |= has_null;
        schema = target.or(branch).unwrap_or(schema);
    }
    (schema, is_nullable)
}

/// Returns the alternative that is not null, if there is exactly one, and whether any is null.
fn only_non_null(alternatives: &[Value], is_null: impl Fn(&Value) -> bool) -> (Option<&Value>, bool) {
    let mut others = alternatives.iter().filter(|alternative| !is_null(alternative));
    let only = others.next().filter(|_| others.next().is_none());
    (only, alternatives.iter().any(is_null))
}

pub(super) fn strip_punctuation(text: &str) -> &str {
    let is_quote = |letter: char| letter.is_whitespace() || "\"'`[]".contains(letter);
    text.trim_start_matches(is_quote)
        .trim_end_matches(|letter| letter == '.' || is_quote(letter))
}

pub(super) fn is_typo(text: &str, meant: &str) -> bool {
    meant.chars().count() >= TYPO_CHARS_MIN
        && strsim::damerau_levenshtein(&normalize(text), &normalize(meant)) == 1
}

fn normalize(text: &str) -> String {
    text.to_lowercase().replace('_', " ")
}

/// Whether `text` contains `phrase` as whole words, ignoring case. The phrase's underscores may be written as spaces.
fn mentions(text: &str, phrase: &str) -> bool {
    let text = text.to_lowercase();
    // Only ASCII letters continue a word, because some other scripts have no spaces.
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let has = |phrase: &String| {
        let mut found = text.match_indices(phrase);
        found.any(|(at, _)| {
            !text[..at].ends_with(is_in_word) && !text[at + phrase.len()..].starts_with(is_in_word)
        })
    };
    !phrase.is_empty() && [phrase.to_lowercase(), normalize(phrase)].iter().any(has)
}
