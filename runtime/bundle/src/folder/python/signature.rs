//! Derives a tool's description and JSON Schema from the source of a Python function, without running it.

use anthill_text::long_integer;
use serde_json::{Map, Value, json};

/// A function's description and argument schema, as shown to a model.
#[derive(Debug)]
pub(super) struct PythonSignature {
    pub(super) description: String,
    pub(super) arguments: Value,
}

/// Returns the number of the line that defines a top-level function, and the source after its opening parenthesis.
pub(super) fn find_definition<'a>(source: &'a str, name: &str) -> Option<(usize, &'a str)> {
    let mut rest = source;
    for number in 1.. {
        let defined = rest.strip_prefix("async ").unwrap_or(rest).strip_prefix("def ");
        let parameters = defined.and_then(|text| {
            text.trim_start()
                .strip_prefix(name)?
                .trim_start()
                .strip_prefix('(')
        });
        if let Some(parameters) = parameters {
            return Some((number, parameters));
        }
        rest = rest.split_once('\n')?.1;
    }
    None
}

/// Parses a function's source, starting after its opening parenthesis. On failure, returns a message and a
/// remedy.
pub(super) fn parse(text: &str) -> Result<PythonSignature, (String, &'static str)> {
    let invalid = || {
        (
            "the function's signature is incomplete".to_owned(),
            "fix its syntax",
        )
    };
    let (parameters, rest) = split_once_top_level(text, ')').ok_or_else(invalid)?;
    let (_, body) = split_once_top_level(rest, ':').ok_or_else(invalid)?;
    let mut properties = Map::new();
    let mut required = Vec::new();
    for parameter in split_top_level(&parameters, ',')
        .iter()
        .filter(|parameter| *parameter != "*")
    {
        if parameter.starts_with(['*', '/']) {
            return Err((
                format!("a model cannot fill `{parameter}`"),
                "name each parameter",
            ));
        }
        let (declared, default) = split_once_top_level(parameter, '=')
            .map_or((parameter.clone(), None), |(left, right)| (left, Some(right)));
        let (name, annotation) = declared.split_once(':').unwrap_or((&declared, "Any"));
        let name = name.trim();
        let mut schema = annotation_schema(annotation).ok_or_else(|| {
            let remedy = "use str, int, float, bool, list, dict, Literal or None";
            (
                format!("the type `{}` of `{name}` has no JSON form", annotation.trim()),
                remedy,
            )
        })?;
        match default.map(parse_literal) {
            None => required.push(name.to_owned()),
            Some(Some(value)) => schema["default"] = value,
            Some(None) => {}
        }
        if properties.insert(name.to_owned(), schema).is_some() {
            return Err((format!("two parameters are named `{name}`"), "rename one"));
        }
    }
    let description = apply_docstring(extract_docstring(body).unwrap_or_default(), &mut properties);
    if description.is_empty() {
        return Err((
            "the function has no docstring".to_owned(),
            "add one: the model reads it as the tool's description",
        ));
    }
    Ok(PythonSignature {
        description,
        arguments: json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false }),
    })
}

/// Splits at the first separator outside brackets, strings and comments. Comments are removed from the first part.
fn split_once_top_level(text: &str, separator: char) -> Option<(String, &str)> {
    let mut first = String::new();
    let mut depth = 0_usize;
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (Some(_), '\\') => {
                first.push(character);
                first.push(characters.next()?.1);
                continue;
            }
            (Some(open), _) if open == character => quote = None,
            (None, _) if depth == 0 && character == separator => return Some((first, &text[at + 1..])),
            (None, '#') => {
                characters.find(|(_, character)| *character == '\n')?;
                continue;
            }
            (None, '"' | '\'') => quote = Some(character),
            (None, '(' | '[' | '{') => depth += 1,
            (None, ')' | ']' | '}') => depth = depth.checked_sub(1).filter(|depth| *depth < DEPTH_MAX)?,
            _ => {}
        }
        first.push(character);
    }
    None
}

/// Maximum depth of brackets, which limits the recursion over types.
const DEPTH_MAX: usize = 16;

fn split_top_level(mut text: &str, separator: char) -> Vec<String> {
    let mut parts = Vec::new();
    while let Some((part, rest)) = split_once_top_level(text, separator) {
        parts.push(part.trim().to_owned());
        text = rest;
    }
    parts.push(text.trim().to_owned());
    parts.retain(|part| !part.is_empty());
    parts
}

fn annotation_schema(annotation: &str) -> Option<Value> {
    let options = split_top_level(annotation, '|');
    let [annotation] = &options[..] else {
        return any_of(&options);
    };
    if let Some(Value::String(quoted)) = parse_literal(annotation) {
        return annotation_schema(&quoted);
    }
    let generic = annotation.strip_suffix(']').and_then(|text| text.split_once('['));
    let (name, inner) = generic.unwrap_or((annotation, ""));
    let inner = split_top_level(inner, ',');
    Some(match (name.trim().rsplit('.').next()?, &inner[..]) {
        ("Any" | "object", []) => json!({}),
        ("str", []) => json!({ "type": "string" }),
        ("int", []) => json!({ "type": "integer" }),
        ("float", []) => json!({ "type": "number" }),
        ("bool", []) => json!({ "type": "boolean" }),
        ("None", []) => json!({ "type": "null" }),
        ("list" | "List", []) => json!({ "type": "array", "items": {} }),
        ("list" | "List" | "Sequence", [item]) => {
            json!({ "type": "array", "items": annotation_schema(item)? })
        }
        ("dict" | "Dict", []) => json!({ "type": "object" }),
        ("dict" | "Dict" | "Mapping", [key, value]) if key == "str" => {
            json!({ "type": "object", "additionalProperties": annotation_schema(value)? })
        }
        ("Optional", [inner]) => any_of(&[inner.clone(), "None".to_owned()])?,
        ("Union", options) => any_of(options)?,
        ("Literal", values) => {
            let values: Vec<Value> = values
                .iter()
                .map(|value| parse_literal(value))
                .collect::<Option<_>>()?;
            if values.iter().all(Value::is_string) {
                json!({ "type": "string", "enum": values })
            } else {
                json!({ "enum": values })
            }
        }
        ("Annotated", [inner, note]) => {
            let mut schema = annotation_schema(inner)?;
            schema["description"] = parse_literal(note).filter(Value::is_string)?;
            schema
        }
        _ => return None,
    })
}

fn any_of(options: &[String]) -> Option<Value> {
    let schemas: Vec<Value> = options
        .iter()
        .map(|option| annotation_schema(option))
        .collect::<Option<_>>()?;
    (!schemas.is_empty()).then(|| json!({ "anyOf": schemas }))
}

fn parse_literal(text: &str) -> Option<Value> {
    match text.trim() {
        "True" => Some(true.into()),
        "False" => Some(false.into()),
        "None" => Some(Value::Null),
        text if long_integer::would_be_rounded(text) => None,
        text => match text.strip_prefix('\'').and_then(|text| text.strip_suffix('\'')) {
            Some(inner) => (!inner.contains(['\\', '\''])).then(|| inner.into()),
            None => serde_json::from_str(text).ok(),
        },
    }
}

fn extract_docstring(mut body: &str) -> Option<&str> {
    while let Some(comment) = body.trim_start().strip_prefix('#') {
        body = comment.split_once('\n')?.1;
    }
    let body = body.trim_start().trim_start_matches('r');
    let quote = ["\"\"\"", "'''", "\"", "'"]
        .into_iter()
        .find(|quote| body.starts_with(quote))?;
    Some(body[quote.len()..].split_once(quote)?.0)
}

/// Moves the parameter descriptions in a Google-style or Sphinx-style docstring into `properties`, and
/// returns the remaining text.
fn apply_docstring(docstring: &str, properties: &mut Map<String, Value>) -> String {
    let mut lines = Vec::new();
    let mut is_in_arguments = false;
    // The parameter being described, and the indentation of its first line.
    let mut open: Option<(String, usize)> = None;
    for line in docstring.lines() {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        let entry = text.strip_prefix(":param ").or(is_in_arguments.then_some(text));
        let entry = entry
            .and_then(|entry| entry.split_once(':'))
            .and_then(|(head, about)| {
                let name = head.split('(').next()?.split_whitespace().last()?;
                properties
                    .contains_key(name)
                    .then(|| (name.to_owned(), about.trim()))
            });
        if let Some((name, _)) = open
            .as_ref()
            .filter(|(_, first)| indent > *first && !text.is_empty())
        {
            let about = &mut properties[name]["description"];
            *about = format!("{} {text}", about.as_str().unwrap_or_default())
                .trim()
                .into();
        } else if let Some((name, about)) = entry {
            properties[&name]["description"] = about.into();
            open = Some((name, indent));
        } else if matches!(text, "Args:" | "Arguments:" | "Parameters:") {
            is_in_arguments = true;
        } else {
            open = None;
            // A new section, such as `Returns:`, ends the parameter list, even if its lines start with
            // parameter names.
            is_in_arguments &= !text.ends_with(':');
            lines.push(text);
        }
    }
    lines.join("\n").trim().to_owned()
}
