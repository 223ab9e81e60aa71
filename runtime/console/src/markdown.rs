//! Renders the Markdown in model messages. HTML, links and images are shown as their source, so a message cannot hide
//! text, load anything or disguise a URL.

use maud::{Html, ToHtml, html};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag};

use crate::visit::Visit;
use crate::widgets::{TEXT_BYTES_MAX, text};

/// Maximum depth of nested elements.
const DEPTH_MAX: usize = 24;

/// Renders a message. JSON, and Markdown that cannot be rendered without loss, are shown as plain text.
pub(crate) fn render(source: &str) -> Html {
    let is_prose = source.len() <= TEXT_BYTES_MAX && !source.trim_start().starts_with(['{', '[']);
    match is_prose.then(|| render_elements(source)).flatten() {
        Some(elements) => html! { div.markdown tabindex="0" { (Html::from_already_escaped(elements)) } },
        None => text(source),
    }
}

/// Renders the links that switch a page between rendered Markdown and its source, and lead to `fragment`.
pub(crate) fn form_switch(visit: &Visit, fragment: &str) -> Html {
    html! { nav.chips aria-label="Form of the text" { @for (value, name) in [("", "Rendered"), ("true", "Raw")] {
        a href={ (visit.link_with_query(&visit.path, &[("raw", value)])) (fragment) } aria-current=[(visit.query.get("raw") == value).then_some("true")] { (name) }
    } } }
}

fn render_elements(source: &str) -> Option<String> {
    let mut events = Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter();
    let mut out = String::new();
    let mut open = Vec::new();
    // `shown` is the end offset of the source rendered so far. To keep text from being hidden, the parser may
    // skip only characters that are almost always markup; `\`, `_`, `+` and `>` are not.
    let mut shown = 0;
    let is_markup = |skipped: &str| {
        skipped
            .chars()
            .all(|c| c.is_whitespace() || "#*-=`~|:.)".contains(c))
    };
    while let Some((event, mut range)) = events.next() {
        let own = &source[range.clone()];
        match event {
            Event::Start(tag @ (Tag::Link { .. } | Tag::Image { .. })) => {
                push_escaped(&mut out, own);
                events.find(|(event, at)| *event == Event::End(tag.to_end()) && *at == range);
            }
            Event::Start(tag) => {
                let name = element_name(
                    &tag,
                    source[..range.start].ends_with(|c: char| !c.is_whitespace() && !"*|".contains(c)),
                )?;
                out.extend(["<", name]);
                open.push(name);
                let marker = match tag {
                    Tag::Item => &own[..own.find(|c: char| !c.is_ascii_digit() && !c.is_whitespace())?],
                    Tag::CodeBlock(CodeBlockKind::Fenced(_)) => own
                        .lines()
                        .next()
                        .filter(|fence| fence.len() < 20 && !fence.trim().contains(' '))?,
                    _ => "",
                };
                if name == "li" && !marker.trim().is_empty() {
                    out.extend([" value=\"", marker.trim(), "\""]);
                }
                out.push('>');
                range.end = range.start + marker.len();
            }
            Event::End(_) => {
                out.extend(["</", open.pop()?, ">"]);
                continue;
            }
            Event::Code(code) => push_escaped(&mut out, html! { code { (&*code) } }),
            Event::Text(words) => push_escaped(&mut out, &*words),
            Event::SoftBreak | Event::HardBreak => out.push_str("<br>"),
            Event::Rule => out.push_str("<hr>"),
            _ => push_escaped(&mut out, own),
        }
        if open.len() > DEPTH_MAX || !is_markup(source.get(shown..range.start).unwrap_or_default()) {
            return None;
        }
        shown = shown.max(range.end);
    }
    is_markup(&source[shown..]).then_some(out)
}

fn push_escaped(out: &mut String, content: impl ToHtml) {
    out.push_str(&content.to_html().into_string());
}

/// Returns the HTML element for a tag, or `None` if the tag is unsupported. Emphasis within a word is unsupported,
/// because it is more likely arithmetic, as in `2*3*4`.
const fn element_name(tag: &Tag<'_>, is_in_word: bool) -> Option<&'static str> {
    Some(match tag {
        Tag::Paragraph => "p",
        Tag::Heading { .. } => "h4",
        Tag::CodeBlock(_) | Tag::HtmlBlock => "pre",
        Tag::List(Some(_)) => "ol",
        Tag::List(None) => "ul",
        Tag::Item => "li",
        Tag::Table(_) => "table",
        Tag::TableHead | Tag::TableRow => "tr",
        Tag::TableCell => "td",
        Tag::Emphasis if !is_in_word => "em",
        Tag::Strong if !is_in_word => "strong",
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
