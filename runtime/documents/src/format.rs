//! File format detection: by name, or by the first bytes if the name is not recognized.
//!
//! The name takes precedence because content can mislead: a README that starts with `<p align="center">` is still
//! Markdown.

use anthill_contracts::job::document::DocumentKind;

use super::parse::settings::Dialect;
use super::parse::{html, json};

/// Markup with more tags is read as plain text, because each tag needs about 100 bytes of memory during splitting.
const TAGS_MAX: usize = 4 * 1024 * 1024;

/// The comment syntax of a family of languages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Comments {
    /// Markers that make the rest of the line a comment.
    pub(super) line: &'static [&'static str],
    pub(super) block: &'static [(&'static str, &'static str)],
    /// Quotes that delimit a docstring if they start a statement.
    pub(super) docstrings: &'static [&'static str],
}

const SLASH: Comments = Comments {
    line: &["//"],
    block: &[("/*", "*/")],
    docstrings: &[],
};
const SLASH_AND_HASH: Comments = Comments {
    line: &["//", "#"],
    block: &[("/*", "*/")],
    docstrings: &[],
};
const HASH: Comments = Comments {
    line: &["#"],
    block: &[],
    docstrings: &[],
};
const PYTHON: Comments = Comments {
    line: &["#"],
    block: &[],
    docstrings: &["\"\"\"", "'''"],
};
const DASH: Comments = Comments {
    line: &["--"],
    block: &[("/*", "*/"), ("--[[", "]]"), ("{-", "-}")],
    docstrings: &[],
};
const SEMICOLON: Comments = Comments {
    line: &[";"],
    block: &[("#|", "|#")],
    docstrings: &[],
};
const PERCENT: Comments = Comments {
    line: &["%"],
    block: &[],
    docstrings: &[],
};

/// The format of an input file, which selects its parser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Markdown,
    /// Markdown with components, in which indentation does not mark code.
    Mdx,
    Html,
    /// A Vue or Svelte component.
    Component,
    /// Markup whose element names have no known meaning.
    Xml,
    Source(&'static Comments),
    /// JSON and related formats.
    Json,
    /// YAML, TOML, INI and related formats.
    Settings(Dialect),
    /// Delimiter-separated values.
    Table,
    Subtitles,
    /// One passage per line.
    Log,
    /// Text whose line breaks are preserved. Used for source files without comments.
    Listing,
    /// Plain text and reStructuredText.
    Text,
    AsciiDoc,
    /// Text extracted from a PDF, Office or mail file.
    Extracted,
}

impl Format {
    /// Detects the format of a file from its path and content.
    pub(super) fn of(path: &str, text: &[u8]) -> Self {
        match Self::by_look(path, text) {
            Self::Json if !json::is_data(text) => Self::Text,
            Self::Html if html::is_program(text) => Self::Source(&SLASH_AND_HASH),
            Self::Html | Self::Component | Self::Xml
                if memchr::memchr_iter(b'<', text).nth(TAGS_MAX).is_some() =>
            {
                Self::Text
            }
            format => format,
        }
    }

    fn by_look(path: &str, text: &[u8]) -> Self {
        let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
        if let Some(format) = by_whole_name(&name) {
            return format;
        }
        let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
        by_extension(extension).unwrap_or_else(|| by_content(text))
    }

    /// Returns the formats to try, in order, until one yields text. A source file without comments is read verbatim.
    pub(super) fn attempts(self) -> impl Iterator<Item = Self> {
        let otherwise = matches!(self, Self::Source(_)).then_some(Self::Listing);
        std::iter::once(self).chain(otherwise)
    }

    /// Whether the parser reports the construct that a segment leaves open for the next. If not, the splitter does.
    pub(super) const fn hands_on(self) -> bool {
        !matches!(
            self,
            Self::Markdown | Self::Mdx | Self::Html | Self::Component | Self::Xml | Self::Table
        )
    }

    pub(super) const fn kind(self) -> DocumentKind {
        match self {
            Self::Markdown | Self::Mdx => DocumentKind::Markdown,
            Self::Html | Self::Component | Self::Xml => DocumentKind::Html,
            Self::Source(_) | Self::Listing => DocumentKind::Source,
            Self::Json
            | Self::Settings(_)
            | Self::Table
            | Self::Subtitles
            | Self::Log
            | Self::Text
            | Self::AsciiDoc
            | Self::Extracted => DocumentKind::Text,
        }
    }
}

fn by_whole_name(name: &str) -> Option<Format> {
    match name {
        "makefile" | "gnumakefile" | "dockerfile" | "containerfile" | "cmakelists.txt" | "justfile"
        | "gemfile" | "rakefile" => Some(Format::Source(&HASH)),
        "jenkinsfile" => Some(Format::Source(&SLASH)),
        _ => None,
    }
}

fn by_extension(extension: &str) -> Option<Format> {
    let format = match extension {
        "md" | "markdown" | "mdown" | "mkd" | "qmd" | "rmd" => Format::Markdown,
        "mdx" => Format::Mdx,
        "html" | "htm" | "xhtml" | "shtml" | "mhtml" | "php" | "phtml" => Format::Html,
        "vue" | "svelte" => Format::Component,
        "xml" | "svg" | "rss" | "atom" | "xsd" | "xsl" | "xslt" | "opml" | "dita" | "docbook" | "tei"
        | "xlf" | "xliff" | "kml" | "gpx" | "plist" => Format::Xml,
        "adoc" | "asciidoc" => Format::AsciiDoc,
        "txt" | "text" | "rst" | "org" | "tex" | "eml" | "mbox" | "textile" | "wiki" | "man" => Format::Text,
        "json" | "jsonc" | "json5" | "jsonl" | "ndjson" | "ipynb" | "geojson" | "har" | "webmanifest"
        | "topojson" => Format::Json,
        "yaml" | "yml" => Format::Settings(Dialect::Yaml),
        "toml" => Format::Settings(Dialect::Toml),
        "ini" | "cfg" | "conf" | "properties" | "env" | "po" | "pot" | "desktop" | "editorconfig"
        | "strings" => Format::Settings(Dialect::Ini),
        "csv" | "tsv" | "psv" => Format::Table,
        "srt" | "vtt" => Format::Subtitles,
        "log" => Format::Log,
        "rs" | "c" | "h" | "cc" | "cpp" | "cxx" | "hh" | "hpp" | "hxx" | "java" | "js" | "mjs" | "cjs"
        | "jsx" | "ts" | "tsx" | "go" | "swift" | "kt" | "kts" | "scala" | "cs" | "proto" | "zig"
        | "dart" | "css" | "scss" | "less" | "groovy" | "gradle" | "m" | "mm" | "v" | "sv" | "glsl"
        | "wgsl" => Format::Source(&SLASH),
        "tf" | "hcl" => Format::Source(&SLASH_AND_HASH),
        "py" | "pyi" | "pyx" => Format::Source(&PYTHON),
        "sh" | "bash" | "zsh" | "fish" | "rb" | "pl" | "pm" | "r" | "jl" | "cmake" | "mk" | "ps1" | "nix"
        | "ex" | "exs" | "tcl" | "awk" | "lock" => Format::Source(&HASH),
        "sql" | "lua" | "hs" | "elm" | "adb" | "ads" | "vhd" | "vhdl" => Format::Source(&DASH),
        "lisp" | "cl" | "el" | "clj" | "cljs" | "scm" | "rkt" | "asm" | "s" => Format::Source(&SEMICOLON),
        "erl" | "hrl" | "sty" | "cls" => Format::Source(&PERCENT),
        _ => return None,
    };
    Some(format)
}

fn by_content(text: &[u8]) -> Format {
    let text = text.trim_ascii_start();
    let begins = |word: &[u8]| {
        text.get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    if begins(b"<!doctype html") || begins(b"<html") {
        Format::Html
    } else if begins(b"<?xml") {
        Format::Xml
    } else if begins(b"{") || begins(b"[{") {
        Format::Json
    } else if begins(b"WEBVTT") {
        Format::Subtitles
    } else if begins(b"#!") {
        Format::Source(&HASH)
    } else {
        Format::Text
    }
}

#[cfg(test)]
mod tests;
