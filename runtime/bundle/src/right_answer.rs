//! Checks a person's right answer against a role's contract, so that a typo does not become a lesson.
//!
//! An answer that is written as fields, `queue = "accounts"` or a JSON object, must hold allowed values. Any other answer is
//! prose. It is rejected only if it cannot be about the role's fields, or if it is one typo away from an allowed value.

use anthill_contracts::job::rows::parse_correction;
use anthill_contracts::job::table::TableCell;
use serde_json::Value;

use crate::parse_file::nearest;

/// Shorter values are one typo away from too many ordinary words.
const TYPO_CHARS_MIN: usize = 5;

/// Fails with a message for the person if a role with this output schema could never give `answer`.
pub fn check(schema: &Value, answer: &str) -> Result<(), String> {
    let fields: Vec<Field<'_>> = match schema["properties"].as_object() {
        Some(properties) => properties
            .iter()
            .map(|(name, schema)| Field::new(name, schema))
            .collect(),
        None => vec![Field::new("output", schema)],
    };
    let answer = answer.trim();
    let assigned = assignments(answer);
    let known = assigned
        .iter()
        .map(|(name, text)| Some((find(&fields, name)?, text)));
    match known.collect::<Option<Vec<_>>>() {
        Some(values) if !values.is_empty() => values
            .into_iter()
            .try_for_each(|(field, text)| field.check_value(text)),
        _ => check_prose(&fields, answer),
    }
}

/// Returns the names and values of an answer that is written as fields.
fn assignments(answer: &str) -> Vec<(String, String)> {
    if let Ok(Value::Object(object)) = serde_json::from_str(answer) {
        return object
            .into_iter()
            .map(|(name, value)| (name, TableCell::from(value).text().to_owned()))
            .collect();
    }
    let parsed = parse_correction(answer).into_iter().flatten();
    parsed.map(|(name, text)| (name.to_owned(), text)).collect()
}

fn check_prose(fields: &[Field<'_>], answer: &str) -> Result<(), String> {
    for part in answer.split([',', ';', '\n']) {
        let (name, text) = part.split_once(['=', ':']).unwrap_or(("", part));
        let text = strip_punctuation(text);
        if let Some(field) = find(fields, strip_punctuation(name)) {
            if !field.may_be_meant_by(answer) {
                return Err(field.reject(text));
            }
        } else if !fields.iter().any(|field| field.lists(text))
            && let Some(field) = fields.iter().find(|field| field.is_mistyped(text, answer))
        {
            return Err(field.reject(text));
        }
    }
    if fields.iter().any(|field| field.may_be_meant_by(answer)) {
        return Ok(());
    }
    let listed = fields.iter().max_by_key(|field| field.choices.len());
    listed.map_or(Ok(()), |field| Err(field.reject(answer)))
}

fn find<'a>(fields: &'a [Field<'a>], name: &str) -> Option<&'a Field<'a>> {
    let exact = fields.iter().find(|field| field.name == name);
    exact.or_else(|| fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)))
}

fn strip_punctuation(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || "\"'`[]{}.".contains(letter))
}

/// Whether `text` contains `phrase` as whole words, ignoring case.
fn mentions(text: &str, phrase: &str) -> bool {
    let text = text.to_lowercase();
    let phrase = phrase.to_lowercase();
    // Only ASCII letters continue a word, because some other scripts have no spaces.
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    !phrase.is_empty()
        && text.match_indices(&phrase).any(|(at, _)| {
            !text[..at].ends_with(is_in_word) && !text[at + phrase.len()..].starts_with(is_in_word)
        })
}

struct Field<'a> {
    name: &'a str,
    /// The JSON Schema type, or an empty string if there is not exactly one.
    kind: &'a str,
    /// The allowed values of the field, or of a list's items. Empty if they are not listed.
    choices: Vec<TableCell>,
}

impl<'a> Field<'a> {
    fn new(name: &'a str, schema: &'a Value) -> Self {
        let kind = schema["type"].as_str().unwrap_or_default();
        let choices = match kind {
            "boolean" => Some(vec![true.into(), false.into()]),
            "array" => schema["items"]["enum"].as_array().cloned(),
            _ => schema["enum"].as_array().cloned(),
        };
        Self {
            name,
            kind,
            choices: choices.into_iter().flatten().map(TableCell::from).collect(),
        }
    }

    fn lists(&self, text: &str) -> bool {
        let cell = TableCell::Text(text.to_owned());
        self.choices.iter().any(|choice| choice.agrees_with(&cell))
    }

    fn check_value(&self, text: &str) -> Result<(), String> {
        let items: Vec<String> = match (self.kind, serde_json::from_str::<Vec<Value>>(text)) {
            ("array", Ok(items)) => items
                .into_iter()
                .map(|item| TableCell::from(item).text().to_owned())
                .collect(),
            ("array", Err(_)) => text
                .split_terminator([',', ';'])
                .map(|item| strip_punctuation(item).to_owned())
                .collect(),
            _ => vec![text.to_owned()],
        };
        let is_allowed =
            |item: &str| self.lists(item) || self.choices.is_empty() && self.may_be_meant_by(item);
        let rejected = items.iter().find(|item| !is_allowed(item));
        rejected.map_or(Ok(()), |item| Err(self.reject(item)))
    }

    /// Whether prose may state a value of this field.
    fn may_be_meant_by(&self, prose: &str) -> bool {
        let names_choice = || self.choices.iter().any(|choice| mentions(prose, choice.text()));
        match self.kind {
            "array" => true,
            // For `is_spam`, people also write "no" or "not spam".
            "boolean" => {
                let is_named = !prose.contains(['=', ':'])
                    && self
                        .name
                        .split('_')
                        .any(|word| word.len() > 2 && mentions(prose, word));
                is_named || names_choice() || ["yes", "no", "1", "0"].iter().any(|word| mentions(prose, word))
            }
            _ if !self.choices.is_empty() => names_choice(),
            "number" | "integer" => prose.contains(char::is_numeric),
            _ => true,
        }
    }

    /// Whether `text` is one typo away from an allowed value that the whole answer does not contain.
    fn is_mistyped(&self, text: &str, answer: &str) -> bool {
        let text = text.to_lowercase();
        self.choices.iter().map(TableCell::text).any(|choice| {
            choice.chars().count() >= TYPO_CHARS_MIN
                && strsim::damerau_levenshtein(&choice.to_lowercase(), &text) == 1
                && !mentions(answer, choice)
        })
    }

    fn reject(&self, text: &str) -> String {
        let name = self.name;
        let choices: Vec<&str> = self.choices.iter().map(TableCell::text).collect();
        if choices.is_empty() {
            return format!("the answer has `{text:.80}` as `{name}`: expected a number");
        }
        let hint = nearest(text, choices.iter().copied())
            .map_or_else(String::new, |choice| format!("; did you mean `{choice}`?"));
        format!(
            "the answer has `{text:.80}` as `{name}`: expected one of {:.400}{hint}",
            choices.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Checks answers against an object with these properties. Each rejected answer comes with a part of its message.
    #[track_caller]
    fn judge(properties: &Value, accepted: &[&str], rejected: &[(&str, &str)]) {
        let schema = json!({ "type": "object", "properties": properties });
        for answer in accepted {
            assert_eq!(check(&schema, answer), Ok(()), "{answer}");
        }
        for (answer, part) in rejected {
            let message = check(&schema, answer).expect_err(answer);
            assert!(message.contains(part), "{answer}: {message}");
        }
    }

    #[test]
    fn a_single_list_of_values_must_be_named() {
        judge(
            &json!({ "queue": { "enum": ["accounts", "Bills, refunds", "账户"] } }),
            &[
                " Accounts\n",
                "It goes to accounts.",
                "queue: bills, refunds",
                r#"queue = "ACCOUNTS""#,
                r#"{"queue": "accounts"}"#,
                "应该是账户",
            ],
            &[
                ("acounts", "did you mean `accounts`?"),
                ("legal", "`legal` as `queue`: expected one of accounts, "),
                ("accounts_old", "as `queue`"),
                ("queue=legal", "`legal` as `queue`"),
                (r#"queue = "old accounts""#, "`old accounts`"),
                (r#"qeue = "legal""#, "as `queue`"),
                (r#"{"queue": 1}"#, "`1` as `queue`"),
            ],
        );
    }

    #[test]
    fn beside_free_text_only_typos_and_named_fields_are_rejected() {
        judge(
            &json!({
                "queue": { "enum": ["accounts", "card"] },
                "reason": { "type": "string" },
                "tags": { "type": "array", "items": { "enum": ["refund", "a, b"] } },
            }),
            &[
                "The customer cannot sign in.",
                "cart",
                "reason: account",
                r#"reason = "account", tags = "refund""#,
                r#"{"tags": ["a, b"]}"#,
                r#"tags = """#,
            ],
            &[
                ("Acounts.", "as `queue`"),
                ("card, refnud", "as `tags`"),
                ("reason: lost, queue: legal", "`legal` as `queue`"),
                (r#"reason = "card", queue = "legal""#, "`legal` as `queue`"),
                (r#"{"tags": ["refund", "x"]}"#, "`x` as `tags`"),
            ],
        );
    }

    #[test]
    fn numbers_and_booleans_may_be_written_as_people_write_them() {
        judge(
            &json!({ "is_spam": { "type": "boolean" }, "days": { "type": "number" } }),
            &["No", "not spam", "about 12", r#"is_spam = "yes", days = "2,5""#],
            &[
                ("flase", "expected one of true, false"),
                ("is_spam: maybe", "`maybe` as `is_spam`"),
                (r#"is_spam = "spam""#, "expected one of true, false"),
                (r#"days = "soon""#, "expected a number"),
            ],
        );
    }

    #[test]
    fn a_contract_without_fields_is_one_field() {
        assert_eq!(check(&json!({ "type": "object" }), "anything"), Ok(()));
        assert!(check(&json!({ "enum": ["up", "down"] }), "left").is_err());
    }
}
