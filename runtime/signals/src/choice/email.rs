//! Strips the headers and sender details from e-mails, leaving their content.
//!
//! Term statistics cannot do this: a name or a footer that occurs in only one stored task looks like a very rare topic.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

/// The markers around a signature. They contain no letters, so that they match no query.
const SIGNATURE_MARKERS: [&str; 2] = ["[-- ", " --]"];

/// Maximum number of words in a closing line such as "Kind regards,".
const CLOSING_WORDS_MAX: usize = 3;

/// Text beyond this many bytes is left unchanged.
const BYTES_MAX: usize = 64 * 1024;

/// Removes the headers of the e-mails in a text, except the subject and the recipient's name. Also removes
/// the sender's name below each body, and marks the text after that name as a signature; see
/// `signature_ranges`.
pub fn strip_envelope(text: &str) -> Cow<'_, str> {
    let (start, rest) = text.split_at(text.floor_char_boundary(BYTES_MAX));
    if !start.contains("From: ") {
        return Cow::Borrowed(text);
    }
    let lines: Vec<&str> = start.split_inclusive('\n').flat_map(split_headers).collect();
    let mut kept = String::new();
    let mut sender = "";
    let mut body = 0;
    let mut at = 0;
    while at < lines.len() {
        let block = header_block(&lines[at..]);
        let value = |name: &str| block.iter().find_map(|line| line.strip_prefix(name));
        let is_mail =
            |from: &&str| value("Subject: ").is_some() || (from.contains('@') && value("To: ").is_some());
        if let Some(from) = value("From: ").filter(is_mail) {
            push_body(&mut kept, &lines[body..at], sender);
            sender = from;
            kept.extend(content_lines(block));
            body = at + block.len();
        }
        at += block.len().max(1);
    }
    push_body(&mut kept, &lines[body..], sender);
    Cow::Owned(kept + rest)
}

/// Returns the byte ranges of the signatures in a result of `strip_envelope`, or in an excerpt of it.
pub(crate) fn signature_ranges(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(SIGNATURE_MARKERS[0]).map(|(start, _)| {
        let length = text[start..].find(SIGNATURE_MARKERS[1]);
        start..length.map_or(text.len(), |length| start + length)
    })
}

/// Splits a line before each e-mail header in it. Headers can start mid-line: a prompt may precede the first one, and a
/// passage quoted from a document has all of its headers on one line.
fn split_headers(line: &str) -> Vec<&str> {
    const FIRST: [&str; 4] = ["From: ", "Received: ", "Return-Path: ", "Delivered-To: "];
    const LATER: [&str; 4] = ["To: ", "Cc: ", "Date: ", "Subject: "];
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, space) in line.match_indices(char::is_whitespace) {
        let next = at + space.len();
        let later = if line[start..].starts_with("Subject: ") || header_name(&line[start..]).is_none() {
            &[]
        } else {
            &LATER[..]
        };
        if FIRST
            .iter()
            .chain(later)
            .any(|name| line[next..].starts_with(name))
        {
            parts.push(&line[start..next]);
            start = next;
        }
    }
    parts.push(&line[start..]);
    parts
}

/// Splits a line such as "Regards, Ann Lee Acme Ltd", which is a signature whose line breaks were lost.
fn split_name<'a>(line: &'a str, name: &str) -> Vec<&'a str> {
    match line.split_once(", ") {
        Some((closing, rest))
            if !name.is_empty() && rest.starts_with(name) && words(closing).len() <= CLOSING_WORDS_MAX =>
        {
            let (name, rest) = rest.split_at(name.len());
            vec![&line[..closing.len() + 2], name, rest]
        }
        _ => vec![line],
    }
}

/// Returns the leading lines that have the form `Name: value` or continue such a line.
fn header_block<'a>(lines: &'a [&'a str]) -> &'a [&'a str] {
    let is_header =
        |(number, line): &(usize, &&str)| header_name(line).is_some() || (*number > 0 && is_folded(line));
    &lines[..lines.iter().enumerate().take_while(is_header).count()]
}

fn header_name(line: &str) -> Option<&str> {
    let length = line
        .bytes()
        .take(80)
        .position(|byte| !byte.is_ascii_alphanumeric() && byte != b'-')?;
    (length > 0 && line[length..].starts_with(':')).then(|| &line[..length])
}

fn is_folded(line: &str) -> bool {
    line.starts_with([' ', '\t']) && !line.trim().is_empty()
}

/// Returns the subject and the recipient's name from a header block, and any lines that an application has added to the
/// block, such as `Body: ...`.
fn content_lines<'a>(block: &[&'a str]) -> impl Iterator<Item = &'a str> {
    /// The names of envelope headers, up to their first hyphen.
    const ENVELOPE: &str = "from to cc bcc date sent sender received references x content mime message in reply return delivered \
                            dkim arc authentication list thread accept user auto resent";
    let mut is_content = false;
    block.iter().filter_map(move |line| {
        if let Some(name) = header_name(line) {
            let start = name.split('-').next().unwrap_or_default();
            let is_field = ["Message", "Content", "User", "List", "Return", "Reply"].contains(&name);
            is_content = is_field || !ENVELOPE.split(' ').any(|known| known.eq_ignore_ascii_case(start));
        }
        let recipient = line
            .strip_prefix("To: ")
            .and_then(|to| Some(to.split_once('<')?.0));
        recipient.or(is_content.then(|| line.strip_prefix("Subject: ").unwrap_or(line)))
    })
}

/// Appends a message's body. Its signature starts with its closing and the sender's name, and ends before quoted text.
fn push_body(kept: &mut String, lines: &[&str], from: &str) {
    let name = from
        .split('<')
        .next()
        .unwrap_or_default()
        .trim()
        .trim_matches('"');
    let sender = BTreeSet::from_iter(words(from.split('@').next().unwrap_or_default()));
    let lines: Vec<&str> = lines.iter().flat_map(|line| split_name(line, name)).collect();
    let quoted = lines.iter().position(|line| line.starts_with('>'));
    let (own, quoted) = lines.split_at(quoted.unwrap_or(lines.len()));
    let is_name = |line: &str| {
        let words = words(line);
        !words.is_empty() && words.iter().all(|word| sender.contains(word))
    };
    let starts_signature = |line: &&str| is_name(line) || (!sender.is_empty() && line.trim_end() == "--");
    let has_words = |line: &&str| line.contains(char::is_alphanumeric);
    let text = own
        .iter()
        .position(has_words)
        .map_or(own.len(), |first| first + 1);
    match own[text..].iter().position(starts_signature) {
        Some(name) => {
            let has_closing = name > 0 && words(own[text + name - 1]).len() <= CLOSING_WORDS_MAX;
            let (message, signature) = own.split_at(text + name - usize::from(has_closing));
            kept.extend(message.iter().copied());
            kept.push_str(SIGNATURE_MARKERS[0]);
            kept.extend(signature.iter().copied().filter(|line| !is_name(line)));
            kept.extend([SIGNATURE_MARKERS[1], "\n"]);
        }
        None => kept.extend(own.iter().copied()),
    }
    kept.extend(quoted.iter().copied());
}

fn words(text: &str) -> Vec<String> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
        .collect()
}

#[cfg(test)]
mod tests {
    //! Tests on emails as they appear in tasks.

    use super::*;

    #[test]
    fn only_the_envelope_and_the_senders_name_are_removed() {
        for (text, expected) in [
            (
                "Route this: Received: from a\n\tby b\nFrom: Ann Lee <a@b.example>\nSubject: Flat\n tyre\nX-Mailer: m\n\nIt is flat.\nBest,\nAnn\nAcme\n> Old\n",
                "Route this: Flat\n tyre\n\nIt is flat.\n[-- Best,\nAcme\n --]\n> Old\n",
            ),
            (
                "From: Ann Lee <a@b.example> To: c Subject: Flat\nIt is flat.\nBest, Ann Lee Acme",
                "Flat\nIt is flat.\n[-- Best,  Acme --]\n",
            ),
            (
                "From: ann.lee@b.example\r\nTo: Sales <s@b.example>\r\nOrder-Status: paid\r\nSubject: Flat\r\nBody: Ann Lee has a flat tyre.",
                "Sales Order-Status: paid\r\nFlat\r\nBody: Ann Lee has a flat tyre.",
            ),
            (
                "From: Acme <a@b.example>\nTo: c\n\nAcme\nYour invoice is due.\nFrom: Bo\nSubject: Due\nPay.\n-- \nBo\nCEO",
                "\nAcme\nYour invoice is due.\nDue\nPay.\n[-- -- \nCEO --]\n",
            ),
        ] {
            assert_eq!(strip_envelope(text), expected);
        }
        for text in [
            "From: Paris\nTo: Rome\nDate: 3 May",
            "From: 5 to 6\n--\nSubject: x",
        ] {
            assert_eq!(strip_envelope(text), text);
        }
    }
}
