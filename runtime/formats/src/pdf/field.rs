//! Reads the values of form fields. Their stored appearances may be empty or out of date, and a list's appearance shows
//! all its options.

use pdf_extract::{Dictionary, Document, Object, decode_text_string};

use super::file::{child, get, items};

/// Flags of an annotation, and of a field.
const HIDDEN: i64 = 1 << 1;
const PASSWORD: i64 = 1 << 13;
const PUSH_BUTTON: i64 = 1 << 16;

/// Maximum nesting depth of fields.
const DEPTH_MAX: usize = 16;

/// Whether the form sets `NeedAppearances`, which means that the stored appearances of its fields may be out of date.
fn needs_appearances(document: &Document) -> bool {
    let form = document
        .catalog()
        .ok()
        .and_then(|catalog| child(document, catalog, b"AcroForm"));
    matches!(
        form.and_then(|form| get(document, form, b"NeedAppearances")),
        Some(Object::Boolean(true))
    )
}

pub(super) fn is_hidden(document: &Document, annotation: &Dictionary) -> bool {
    matches!(get(document, annotation, b"F"), Some(Object::Integer(flags)) if flags & HIDDEN != 0)
}

/// Whether a script shows the value in another form, such as 0.05 as `5%`.
pub(super) fn is_formatted(document: &Document, widget: &Dictionary) -> bool {
    [widget]
        .into_iter()
        .chain(child(document, widget, b"Parent"))
        .any(|field| child(document, field, b"AA").is_some_and(|actions| actions.has(b"F")))
}

/// Returns the text of a widget that has a value.
pub(super) fn value(document: &Document, widget: &Dictionary) -> Option<String> {
    let owner = |key: &[u8]| {
        std::iter::successors(Some(widget), |field| child(document, field, b"Parent"))
            .take(DEPTH_MAX)
            .find(|field| field.has(key))
    };
    let inherited = |key: &[u8]| get(document, owner(key)?, key);
    let list = |key: &[u8]| owner(key).map_or_default(|field| items(document, field, key));
    let flags = |key: &[u8]| inherited(key).and_then(|flags| flags.as_i64().ok()).unwrap_or(0);
    if is_hidden(document, widget) || flags(b"Ff") & (PASSWORD | PUSH_BUTTON) != 0 {
        return None;
    }
    if inherited(b"FT")?.as_name().ok()? == b"Btn" {
        let keys: [&[u8]; 2] = if needs_appearances(document) {
            [b"V", b"AS"]
        } else {
            [b"AS", b"V"]
        };
        let state = keys
            .into_iter()
            .filter_map(inherited)
            .find_map(|state| state.as_name().or_else(|_| state.as_str()).ok());
        // The buttons of a group share its value, but each has an appearance only for its own state.
        let states =
            child(document, widget, b"AP").and_then(|appearances| child(document, appearances, b"N"));
        let is_own = |state: &[u8]| match (states, inherited(b"AS")) {
            (Some(states), _) => states.has(state),
            (None, own) => {
                widget.has(b"V") || own.is_none_or(|own| own.as_name().is_ok_and(|own| own == state))
            }
        };
        let is_checked = state.is_some_and(|state| !matches!(state, b"Off" | b"") && is_own(state));
        return Some(if is_checked { "☒" } else { "☐" }.to_owned());
    }
    let options = list(b"Opt");
    let texts: Vec<String> = list(b"V")
        .into_iter()
        .filter_map(text)
        .map(|value| {
            let label = options
                .iter()
                .filter_map(|option| option.as_array().ok())
                .find(|pair| pair.first().and_then(text).as_ref() == Some(&value));
            label.and_then(|pair| text(pair.last()?)).unwrap_or(value)
        })
        .collect();
    Some(texts.join(", ")).filter(|text| !text.trim().is_empty())
}

fn text(object: &Object) -> Option<String> {
    let mut bytes = match object {
        Object::Stream(stream) => super::file::unpack(stream).ok()?,
        _ => object.as_str().ok()?.to_vec(),
    };
    // The library drops line breaks from text that is not UTF-16.
    if !bytes.starts_with(b"\xFE\xFF") {
        bytes
            .iter_mut()
            .filter(|byte| byte.is_ascii_whitespace())
            .for_each(|byte| *byte = b' ');
    }
    decode_text_string(&Object::string_literal(bytes)).ok()
}
