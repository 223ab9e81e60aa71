//! Removal of the markup that remains in passages: reStructuredText, and the admonitions and tabs of site generators.

/// Directives whose argument is not part of the text.
const NON_TEXT_DIRECTIVES: &str = "code-block code sourcecode highlight literalinclude include image figure toctree module \
    currentmodule index tabs tab group-tab versionadded versionchanged deprecated contents raw";

/// Returns the offset at which a paragraph's text starts, or `None` if it is only markup.
pub(super) fn text_start(text: &str) -> Option<usize> {
    let Some(directive) = text.strip_prefix(".. ") else {
        let is_marker = ["!!! ", "??? ", "=== \"", ":::"]
            .iter()
            .any(|marker| text.starts_with(marker));
        return (!is_marker || text.split_whitespace().count() > 8).then_some(0);
    };
    let (name, argument) = directive.split_once(":: ")?;
    (!NON_TEXT_DIRECTIVES
        .split_whitespace()
        .any(|silent| silent == name))
    .then(|| text.len() - argument.len())
}

/// Whether a paragraph of reStructuredText introduces a code block, with a directive or a trailing `::`.
pub(super) fn announces_code(text: &str) -> bool {
    match text.strip_prefix(".. ") {
        Some(directive) => directive.starts_with("code") || directive.starts_with("sourcecode"),
        None => text.ends_with("::"),
    }
}

/// Returns prose on one line, without backticks, roles such as ``:func:`name` `` and the targets of links.
pub(super) fn to_plain_text(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('`') {
        let inside = after.trim_start_matches('`');
        let Some((span, after)) = inside.split_once('`') else {
            break;
        };
        let prose = without_role(before);
        let after = after.trim_start_matches('`');
        let is_reference = prose.len() < before.len() || after.starts_with('_');
        plain.push_str(prose);
        plain.push_str(if is_reference { link_text(span) } else { span });
        rest = after.trim_start_matches('_');
    }
    plain.push_str(rest);
    if plain.ends_with("::") {
        plain.pop();
    }
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn without_role(before: &str) -> &str {
    let prose = before.trim_end_matches(|letter: char| letter.is_ascii_lowercase() || letter == ':');
    let role = &before[prose.len()..];
    let is_role = role.len() > 2 && role.starts_with(':') && role.ends_with(':');
    if is_role { prose } else { before }
}

fn link_text(span: &str) -> &str {
    let title = span.rsplit_once(" <").filter(|_| span.ends_with('>'));
    title
        .map_or(span, |(title, _)| title)
        .trim_start_matches(['~', '.', '!'])
}

#[cfg(test)]
mod tests;
