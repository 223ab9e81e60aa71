//! Reads a file that is in memory, such as a web page, with the readers for input documents.

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::Extractor;
use html5gum::{Token, Tokenizer};

use super::decode::DecodedRange;
use super::format::InputFormat;
use super::parse;
use super::scan::{ScanOutcome, scan};

const CHUNK_BYTES: usize = 256 * 1024;

/// Returns the readable text of a file. The extension of `name` selects the reader. This blocks.
pub fn readable_text(
    name: &str,
    bytes: &[u8],
    extractor: Option<&dyn Extractor>,
) -> Result<String, SkipReason> {
    if let Some(extractor) = extractor.filter(|extractor| extractor.recognizes(name, bytes)) {
        return Ok(extractor.extract(name, bytes)?.text);
    }
    let scanned = match scan(name, bytes, CHUNK_BYTES) {
        ScanOutcome::Document(scanned) => scanned,
        ScanOutcome::Skipped(reason) => return Err(reason),
    };
    let decode = |part: &[u8], start| {
        DecodedRange::new(part.to_vec(), start, scanned.encoding).ok_or(SkipReason::UnknownEncoding)
    };
    if scanned.format != InputFormat::Html {
        return Ok(decode(bytes, 0)?.text().to_owned());
    }
    let mut text = String::new();
    let mut heading = None;
    for segment in &scanned.segments {
        let [start, end] =
            [segment.start, segment.end].map(|offset| usize::try_from(offset).unwrap_or(bytes.len()));
        let decoded = decode(&bytes[start..end], segment.start)?;
        for block in parse::parse(scanned.format, decoded.text(), &segment.context).renderings {
            if block.heading != heading {
                heading.clone_from(&block.heading);
                let marks = "#".repeat(block.role.headings.len().max(1));
                text.extend(
                    heading
                        .iter()
                        .flat_map(|heading| ["\n", &marks, " ", &**heading, "\n"]),
                );
            }
            let (passages, ranges): (Vec<&str>, Vec<_>) = block.split_passages().into_iter().unzip();
            let code = ranges.first().zip(ranges.last()).filter(|_| block.role.is_code);
            let code = code.and_then(|(first, last)| code_text(decoded.text(), first.0, last.1));
            text.extend([&code.unwrap_or_else(|| passages.join(" ")), "\n"]);
        }
    }
    Ok(text)
}

/// Returns the text of a range of preformatted HTML with its indentation, which a rendered block does not keep.
fn code_text(html: &str, start: usize, end: usize) -> Option<String> {
    let line = html.get(..start)?.rsplit('\n').next()?;
    let before = text_without_tags(line);
    let indentation = if before.trim().is_empty() { &before } else { "" };
    Some(indentation.to_owned() + &text_without_tags(html.get(start..end)?))
}

fn text_without_tags(html: &str) -> String {
    let mut text = Vec::new();
    for token in Tokenizer::new(html).flatten() {
        match token {
            Token::String(part) => text.extend_from_slice(&part),
            Token::StartTag(tag) if matches!(tag.name.as_slice(), b"br" | b"div") => text.push(b'\n'),
            _ => {}
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}
