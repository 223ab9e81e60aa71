//! Reads a person's right answer in terms of a role's output fields, so that a typo does not become a lesson.
//!
//! People write `accounts`, `queue: accounts`, `queue = "accounts"`, a JSON object or a sentence. A quoted value must be one
//! that its field allows. Other text is rejected only if it cannot be about the role's fields, or is a mistyped value.

mod field;

use std::iter::once;

use anthill_contracts::job::table::TableCell;
use anthill_text::long_integer;
use serde::de::IgnoredAny;
use serde_json::Value;

use self::field::{Field, is_typo, strip_punctuation};

const SEPARATORS: [char; 3] = [',', ';', '\n'];

/// Fails with a message for the person if a role with this output schema could never give `answer`.
pub fn check(schema: &Value, answer: &str) -> Result<(), String> {
    let fields = Field::all_in(schema);
    let statements = parse(&fields, answer)?;
    for statement in &statements {
        let text = &statement.text;
        match statement.field {
            Some(field) if statement.is_quoted => field.check_value(text)?,
            Some(field) if !field.may_be_meant_by(text) || field.is_mistyped(text) => {
                return Err(field.reject(text));
            }
            Some(_) => {}
            None => check_spelling(&fields, text, answer)?,
        }
    }
    let names_field = statements.iter().any(|statement| statement.field.is_some());
    if names_field
        || fields
            .iter()
            .any(|field| field.may_be_meant_by(answer) || field.is_named_in(answer))
    {
        return Ok(());
    }
    // A word is most likely meant for the field with the most listed words.
    let words = |field: &&Field<'_>| {
        field
            .choices
            .iter()
            .filter(|choice| choice.value().is_string())
            .count()
    };
    let listed = fields.iter().max_by_key(words);
    listed.map_or(Ok(()), |field| Err(field.reject(answer)))
}

/// Returns the fields that a stored correction sets, or `None` if any part of it is not clearly a field's value. The value
/// is a string if the schema does not say how to read it.
pub fn values(schema: &Value, correction: &str) -> Option<Vec<(String, Value)>> {
    let fields = Field::all_in(schema);
    let read = |statement: &Statement<'_>| {
        let text = &statement.text;
        let field = statement.field.or_else(|| {
            let mut possible = fields
                .iter()
                .filter(|field| field.is_free() || field.read(text).is_some());
            possible.next().filter(|_| possible.next().is_none())
        })?;
        let literal = if statement.is_quoted {
            Some(text.as_str().into())
        } else {
            (statement.field.is_some() && field.may_be_empty && text.trim() == "null").then_some(Value::Null)
        };
        Some((field.name.to_owned(), field.read(text).or(literal)?))
    };
    // The longest reading comes first, because a listed value may itself end in parentheses.
    let comments = correction.rmatch_indices(" (").map(|(at, _)| at);
    let ends = once(correction.len()).chain(comments.filter(|at| may_be_comment(&correction[*at..])));
    ends.filter_map(|end| parse(&fields, &correction[..end]).ok())
        .filter_map(|statements| statements.iter().map(read).collect::<Option<Vec<_>>>())
        .find(|values| !values.is_empty())
}

/// Whether `tail` may be a verdict's comment, which follows its answer in parentheses. It is not if its parenthesis closes
/// before another one opens, because the answer may continue between the two.
fn may_be_comment(tail: &str) -> bool {
    let mut depth = 0;
    let closed = tail.find(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        letter == ')' && depth == 0
    });
    tail.ends_with(')') && closed.is_none_or(|at| !tail[at..].contains(" ("))
}

/// A field's value, or text that names no field.
struct Statement<'a> {
    field: Option<&'a Field<'a>>,
    text: String,
    /// Whether the value was a JSON string, list or object, so that its end is certain.
    is_quoted: bool,
}

/// Splits an answer wherever a separator is followed by a field's name.
fn parse<'a>(fields: &'a [Field<'a>], answer: &str) -> Result<Vec<Statement<'a>>, String> {
    let answer = answer.trim();
    let mut rest = answer
        .strip_prefix('{')
        .and_then(|object| object.strip_suffix('}'))
        .unwrap_or(answer);
    let mut statements: Vec<Statement<'a>> = Vec::new();
    loop {
        let start =
            rest.trim_start_matches(|letter: char| letter.is_whitespace() || SEPARATORS.contains(&letter));
        if start.is_empty() {
            return Ok(statements);
        }
        let named = split_name(fields, start)?;
        let field = named.and_then(|(field, _)| field);
        let value = named.map_or(start, |(_, value)| value);
        let mut json = serde_json::Deserializer::from_str(value).into_iter::<IgnoredAny>();
        let quoted = json.next().and_then(|valid| {
            valid
                .and_then(|_| long_integer::parse(&value.as_bytes()[..json.byte_offset()]))
                .ok()
        });
        if let Some(quoted) = quoted.filter(|_| named.is_some() && value.starts_with(['"', '[', '{'])) {
            let end = start.len() - value.len() + json.byte_offset();
            let text = field.map_or_else(
                || start[..end].to_owned(),
                |_| TableCell::from(quoted).text().to_owned(),
            );
            statements.push(Statement {
                field,
                text,
                is_quoted: field.is_some(),
            });
            rest = &start[end..];
            continue;
        }
        let value = if field.is_some() { value } else { start };
        let (text, after) = value.split_at(value.find(SEPARATORS).unwrap_or(value.len()));
        match statements
            .last_mut()
            .filter(|last| field.is_none() && !last.is_quoted)
        {
            Some(last) => last.text.push_str(&rest[..rest.len() - after.len()]),
            None => statements.push(Statement {
                field,
                text: text.to_owned(),
                is_quoted: false,
            }),
        }
        rest = after;
    }
}

/// If `text` starts with `NAME =` or `NAME:`, returns the field of that name, if there is one, and the rest.
fn split_name<'a, 't>(
    fields: &'a [Field<'a>],
    text: &'t str,
) -> Result<Option<(Option<&'a Field<'a>>, &'t str)>, String> {
    let splits = || {
        text.match_indices(['=', ':']).map(|(at, _)| {
            (
                text[..at].trim().trim_matches(['"', '\'', '`']),
                text[at + 1..].trim_start(),
            )
        })
    };
    for (name, value) in splits() {
        let exact = fields.iter().find(|field| field.name == name);
        if let Some(field) =
            exact.or_else(|| fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)))
        {
            return Ok(Some((Some(field), value)));
        }
    }
    let Some((name, value)) = splits().next().filter(|(name, _)| !name.contains(SEPARATORS)) else {
        return Ok(None);
    };
    match fields
        .iter()
        .find(|field| !field.is_free() && is_typo(name, field.name))
    {
        Some(field) => Err(format!(
            "the role has no field `{name}`; did you mean `{}`?",
            field.name
        )),
        None => Ok(Some((None, value))),
    }
}

/// Fails if `text` consists of allowed values and one mistyped value, for a field that `answer` does not otherwise state.
fn check_spelling(fields: &[Field<'_>], text: &str, answer: &str) -> Result<(), String> {
    if let Some(field) = fields
        .iter()
        .find(|field| text.contains(" (") && field.is_mistyped(text))
    {
        return Err(field.reject(text));
    }
    let (text, _remark) = text.split_once(" (").unwrap_or((text, ""));
    let unknown: Vec<&str> = text
        .split(SEPARATORS)
        .map(strip_punctuation)
        .filter(|part| !fields.iter().any(|field| field.choice(part).is_some()))
        .collect();
    let [part] = unknown[..] else {
        return Ok(());
    };
    let mistyped = fields
        .iter()
        .find(|field| !field.has_choice_in(answer) && field.is_mistyped(part));
    mistyped.map_or(Ok(()), |field| Err(field.reject(part)))
}

#[cfg(test)]
mod tests;
