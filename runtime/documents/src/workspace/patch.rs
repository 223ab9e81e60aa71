//! Formats the difference between two trees like `git diff --binary`.

use std::fmt::Write as _;
use std::io::{self, Write as _};

use flate2::Compression;
use flate2::write::ZlibEncoder;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use similar::{Algorithm, ChangeTag, capture_diff_slices, group_diff_ops};

use super::tree::{FileChanges, FileTree, TreeEntry, TreeEntryKind};

const CONTEXT_LINES: usize = 3;

/// Maximum number of bytes that a line of a binary patch encodes.
const BINARY_LINE_BYTES: usize = 52;

/// The digits of git's base 85.
const DIGITS: &[u8; 85] =
    b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz!#$%&()*+-;<=>?@^_`{|}~";

/// Returns the patch that applies `changes` to `base`.
pub fn patch(base: &FileTree, changes: &FileChanges) -> Vec<u8> {
    let mut out = Vec::new();
    for (path, new) in changes {
        let old = base.0.get(path).map(|entry| &**entry);
        let new = new.as_deref();
        let written = match old.zip(new) {
            // Git cannot turn a file into a link in one step.
            Some((one, other))
                if (one.kind == TreeEntryKind::Link) != (other.kind == TreeEntryKind::Link) =>
            {
                write_file_diff(&mut out, path, old, None)
                    .and_then(|()| write_file_diff(&mut out, path, None, new))
            }
            _ => write_file_diff(&mut out, path, old, new),
        };
        written.expect("writing to memory cannot fail");
    }
    out
}

fn write_file_diff(
    out: &mut Vec<u8>,
    path: &str,
    old: Option<&TreeEntry>,
    new: Option<&TreeEntry>,
) -> io::Result<()> {
    let from = header_path("a", path);
    let to = header_path("b", path);
    writeln!(out, "diff --git {from} {to}")?;
    match (old.map(mode), new.map(mode)) {
        (None, Some(mode)) => writeln!(out, "new file mode {mode}")?,
        (Some(mode), None) => writeln!(out, "deleted file mode {mode}")?,
        (Some(old), Some(new)) if old != new => writeln!(out, "old mode {old}\nnew mode {new}")?,
        _ => {}
    }
    let [before, after] = [old, new].map(|entry| entry.map_or(&[][..], |entry| &entry.bytes));
    if before == after {
        return Ok(());
    }
    if before.contains(&0) || after.contains(&0) {
        writeln!(
            out,
            "index {}..{}\nGIT binary patch",
            object_id(old),
            object_id(new)
        )?;
        return write_binary_literal(out, after).and_then(|()| write_binary_literal(out, before));
    }
    let from = old.map_or("/dev/null", |_| &from);
    let to = new.map_or("/dev/null", |_| &to);
    writeln!(out, "--- {from}\n+++ {to}")?;
    write_hunks(out, before, after)
}

/// Writes the hunks of a text diff. For git, only LF ends a line, and the bytes need not be UTF-8.
fn write_hunks(out: &mut Vec<u8>, before: &[u8], after: &[u8]) -> io::Result<()> {
    let [old, new]: [Vec<&[u8]>; 2] =
        [before, after].map(|bytes| bytes.split_inclusive(|byte| *byte == b'\n').collect());
    for hunk in group_diff_ops(capture_diff_slices(Algorithm::Myers, &old, &new), CONTEXT_LINES) {
        let (Some(first), Some(last)) = (hunk.first(), hunk.last()) else {
            continue;
        };
        let span = |start: usize, end: usize| format!("{},{}", start + usize::from(end > start), end - start);
        let removed = span(first.old_range().start, last.old_range().end);
        writeln!(
            out,
            "@@ -{removed} +{} @@",
            span(first.new_range().start, last.new_range().end)
        )?;
        for change in hunk
            .iter()
            .flat_map(|operation| operation.iter_changes(&old, &new))
        {
            out.push(match change.tag() {
                ChangeTag::Equal => b' ',
                ChangeTag::Delete => b'-',
                ChangeTag::Insert => b'+',
            });
            out.extend_from_slice(change.value());
            if !change.value().ends_with(b"\n") {
                writeln!(out, "\n\\ No newline at end of file")?;
            }
        }
    }
    Ok(())
}

/// Writes a whole binary file, compressed and in base 85. Each line starts with a letter that encodes its length.
fn write_binary_literal(out: &mut Vec<u8>, bytes: &[u8]) -> io::Result<()> {
    writeln!(out, "literal {}", bytes.len())?;
    let mut compressed = ZlibEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(bytes)?;
    for line in compressed.finish()?.chunks(BINARY_LINE_BYTES) {
        out.push(DIGITS[9 + line.len()]);
        for group in line.chunks(4) {
            let number = (0..4).fold(0, |number, at| {
                number << 8 | usize::from(*group.get(at).unwrap_or(&0))
            });
            out.extend(
                (0..5)
                    .rev()
                    .map(|power| DIGITS[number / 85_usize.pow(power) % 85]),
            );
        }
        out.push(b'\n');
    }
    writeln!(out)
}

/// Returns the git object id of a file's content, which a binary patch requires.
fn object_id(entry: Option<&TreeEntry>) -> String {
    let Some(entry) = entry else { return "0".repeat(40) };
    let object = [format!("blob {}\0", entry.bytes.len()).as_bytes(), &entry.bytes].concat();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &object)
        .as_ref()
        .iter()
        .fold(String::new(), |mut id, byte| {
            let _ = write!(id, "{byte:02x}");
            id
        })
}

const fn mode(entry: &TreeEntry) -> &'static str {
    match entry.kind {
        TreeEntryKind::File => "100644",
        TreeEntryKind::Executable => "100755",
        TreeEntryKind::Link => "120000",
    }
}

/// Formats a path for a header, with C-style quoting if it would be ambiguous.
fn header_path(side: &str, path: &str) -> String {
    let is_escaped = |letter: char| letter.is_ascii_control() || "\"\\".contains(letter);
    if !path.contains(is_escaped) && !path.contains(' ') {
        return format!("{side}/{path}");
    }
    let escaped = path.chars().map(|letter| match letter {
        _ if is_escaped(letter) => format!("\\{:03o}", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("\"{side}/{}\"", escaped.collect::<String>())
}
