//! Reads a file that is in memory, such as a web page, with the readers for input documents.

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::Extractor;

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
                text.extend(heading.iter().flat_map(|heading| ["\n# ", &**heading, "\n"]));
            }
            let passages: Vec<&str> = block
                .split_passages()
                .into_iter()
                .map(|(passage, _)| passage)
                .collect();
            text.extend([&passages.join(" "), "\n"]);
        }
    }
    Ok(text)
}
