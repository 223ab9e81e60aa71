//! The parts of a web page that its plain text lacks: links, descriptions of images, and marks on deleted text.

use std::collections::BTreeSet;

use anthill_text::line::shorten;
use html5gum::{StartTag, Token, Tokenizer};
use reqwest::Url;

const LINKS_MAX: usize = 100;

fn attribute(tag: &StartTag<()>, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(tag.attributes.get(name.as_bytes())?).into_owned())
}

/// Puts `~~` around text that is struck out, such as an old price, and each image's description before it.
pub(super) fn annotate(html: &[u8]) -> Vec<u8> {
    let mut pieces = html.split(|byte| *byte == b'<');
    let mut annotated = pieces.next().unwrap_or_default().to_vec();
    for piece in pieces {
        let name = piece
            .split(|byte| *byte == b'>' || byte.is_ascii_whitespace())
            .next();
        let name = name.unwrap_or_default().to_ascii_lowercase();
        let tag = [b"<", piece].concat();
        if matches!(
            name.strip_prefix(b"/").unwrap_or(&name),
            b"del" | b"s" | b"strike"
        ) {
            annotated.extend(b"~~");
        } else if name == b"img"
            && let Some(Token::StartTag(image)) = Tokenizer::new(tag.as_slice()).flatten().next()
            && let Some(text) = attribute(&image, "alt").filter(|text| !text.trim().is_empty())
        {
            annotated.extend(format!(" [image: {}] ", text.replace('<', "&lt;")).bytes());
        }
        annotated.extend(tag);
    }
    annotated
}

/// Lists the first links of a page, except those of its navigation.
pub(super) fn format_links(html: &[u8], url: &Url, has_images: bool) -> String {
    let is_navigation = |name: &[u8]| matches!(name, b"nav" | b"footer");
    let mut base = url.clone();
    let mut seen = BTreeSet::from([url.clone()]);
    let mut lines = Vec::new();
    let mut open: Option<(Url, Vec<u8>)> = None;
    let mut navigation_depth = 0_usize;
    for token in Tokenizer::new(html).flatten() {
        match token {
            Token::StartTag(tag) if is_navigation(&tag.name) => navigation_depth += 1,
            Token::EndTag(tag) if is_navigation(&tag.name) => {
                navigation_depth = navigation_depth.saturating_sub(1);
            }
            Token::StartTag(tag) if navigation_depth == 0 && lines.len() < LINKS_MAX => {
                let target = |name: &str| {
                    let url = base.join(&attribute(&tag, name)?).ok();
                    url.filter(|url| url.scheme().starts_with("http"))
                };
                match tag.name.as_slice() {
                    b"base" => base = target("href").unwrap_or_else(|| url.clone()),
                    b"a" => open = target("href").map(|url| (url, Vec::new())),
                    b"img" if has_images => {
                        let label = shorten(&attribute(&tag, "alt").unwrap_or_default(), 80);
                        let image = target("src").filter(|url| seen.insert(url.clone()));
                        lines.extend(image.map(|url| format!("- [image: {label}]: {url}")));
                    }
                    _ => {}
                }
            }
            Token::String(text) => open
                .iter_mut()
                .for_each(|(_, label)| label.extend_from_slice(&text)),
            Token::EndTag(tag) if tag.name.as_slice() == b"a" => {
                let Some((mut url, label)) = open.take() else {
                    continue;
                };
                url.set_fragment(None);
                if seen.insert(url.clone()) {
                    lines.push(format!(
                        "- {}: {url}",
                        shorten(&String::from_utf8_lossy(&label), 80)
                    ));
                }
            }
            _ => {}
        }
    }
    if lines.is_empty() {
        String::new()
    } else {
        format!("\nLinks:\n{}", lines.join("\n"))
    }
}

#[cfg(test)]
mod fuzz;
