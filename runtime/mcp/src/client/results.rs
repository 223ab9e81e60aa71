//! Converts the result of a call to text. Images become `data:` URLs or placeholders, and audio a placeholder.

use anthill_text::long_integer::quote_long_integers;
use serde_json::Value;

/// Returns the result's content, followed by its structured content if the two differ. The structured content
/// is not appended if the caller is a program, because a program parses the text.
pub(super) fn result_text(result: &Value, is_for_program: bool) -> String {
    let blocks = block_texts(&result["content"]);
    let text = blocks.join("\n");
    let structured = &result["structuredContent"];
    // SDKs wrap a non-object value in an object with a single key.
    let wrapped = structured
        .as_object()
        .filter(|fields| fields.len() == 1)
        .and_then(|fields| fields.values().next());
    let is_same = |value: &Value| {
        matches_text(value, &text)
            || *value == result["content"]
            || value.as_array().is_some_and(|items| {
                items.len() == blocks.len()
                    && items
                        .iter()
                        .zip(&blocks)
                        .all(|(item, block)| matches_text(item, block))
            })
    };
    let has_other_keys = || {
        result.as_object().is_none_or(|fields| {
            fields
                .keys()
                .any(|key| !["_meta", "isError", "resultType"].contains(&key.as_str()))
        })
    };
    match structured {
        Value::Null if result["content"].is_null() && has_other_keys() => result.to_string(),
        Value::Null => text,
        _ if text.is_empty() => structured.to_string(),
        _ if is_same(structured) || wrapped.is_some_and(is_same) || is_for_program => text,
        _ => format!("{text}\n{structured}"),
    }
}

/// Replaces a result's images and PDFs with text blocks that hold their `data:` URLs.
pub(super) fn inline_attachments(result: &mut Value) {
    let blocks = result.get_mut("content").and_then(Value::as_array_mut);
    for block in blocks.into_iter().flatten() {
        let content = block.get("resource").unwrap_or(block);
        let media_type = content["mimeType"]
            .as_str()
            .filter(|kind| kind.starts_with("image/") || *kind == "application/pdf");
        if let Some((media_type, data)) =
            media_type.zip(content["data"].as_str().or(content["blob"].as_str()))
        {
            *block = format!(
                "data:{media_type};base64,{}",
                data.replace(char::is_whitespace, "")
            )
            .into();
        }
    }
}

fn matches_text(value: &Value, text: &str) -> bool {
    value == text
        || serde_json::from_str::<Value>(&quote_long_integers(text)).is_ok_and(|parsed| parsed == *value)
}

fn block_texts(content: &Value) -> Vec<String> {
    let blocks = content
        .as_array()
        .map_or(std::slice::from_ref(content), Vec::as_slice);
    blocks
        .iter()
        .filter(|block| !block.is_null())
        .map(|block| {
            let text = [block, &block["text"], &block["resource"]["text"]]
                .into_iter()
                .find_map(Value::as_str);
            match (text, block["type"].as_str(), block["uri"].as_str()) {
                (Some(text), ..) => text.to_owned(),
                (_, Some(kind), Some(uri)) => format!("[{kind}: {uri}]"),
                (_, Some(kind), _) if kind != "text" => format!("[{kind} omitted]"),
                _ => block.to_string(),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests;
