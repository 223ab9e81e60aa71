//! File format detection: by name, or by the first bytes if the name is not recognized.
//!
//! The name takes precedence because content can mislead: a README that starts with `<p align="center">` is still
//! Markdown.

use anthill_contracts::job::document::DocumentKind;

use super::parse::settings::SettingsDialect;
use super::parse::{html, json};

/// Markup with more tags than this is read as plain text, because each tag needs about 100 bytes of memory during splitting.
const TAGS_MAX: usize = 4 * 1024 * 1024;

/// The comment syntax of a family of languages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CommentSyntax {
    /// Markers that make the rest of the line a comment.
    pub(super) line: &'static [&'static str],
    pub(super) block: &'static [(&'static str, &'static str)],
    /// Quotes that delimit a docstring if they start a statement.
    pub(super) docstrings: &'static [&'static str],
}

const SLASH: CommentSyntax = CommentSyntax {
    line: &["//"],
    block: &[("/*", "*/")],
    docstrings: &[],
};
const SLASH_AND_HASH: CommentSyntax = CommentSyntax {
    line: &["//", "#"],
    block: &[("/*", "*/")],
    docstrings: &[],
};
const HASH: CommentSyntax = CommentSyntax {
    line: &["#"],
    block: &[],
    docstrings: &[],
};
const PYTHON: CommentSyntax = CommentSyntax {
    line: &["#"],
    block: &[],
    docstrings: &["\"\"\"", "'''"],
};
const DASH: CommentSyntax = CommentSyntax {
    line: &["--"],
    block: &[("/*", "*/"), ("--[[", "]]"), ("{-", "-}")],
    docstrings: &[],
};
const SEMICOLON: CommentSyntax = CommentSyntax {
    line: &[";"],
    block: &[("#|", "|#")],
    docstrings: &[],
};
const PERCENT: CommentSyntax = CommentSyntax {
    line: &["%"],
    block: &[],
    docstrings: &[],
};

/// The format of an input file, which selects its parser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputFormat {
    Markdown,
    /// Markdown with components, in which indentation does not mark code.
    Mdx,
    Html,
    /// A Vue or Svelte component.
    Component,
    /// Markup whose element names have no known meaning.
    Xml,
    Source(&'static CommentSyntax),
    /// JSON and related formats.
    Json,
    /// YAML, TOML, INI and related formats.
    Settings(SettingsDialect),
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

impl InputFormat {
    /// Detects the format of a file from its path and content.
    pub(super) fn detect(path: &str, text: &[u8]) -> Self {
        match Self::guess(path, text) {
            Self::Json if !json::is_json_like(text) => Self::Text,
            Self::Html if html::is_php_only(text) => Self::Source(&SLASH_AND_HASH),
            Self::Html | Self::Component | Self::Xml
                if memchr::memchr_iter(b'<', text).nth(TAGS_MAX).is_some() =>
            {
                Self::Text
            }
            format => format,
        }
    }

    fn guess(path: &str, text: &[u8]) -> Self {
        let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
        if let Some(format) = detect_by_file_name(&name) {
            return format;
        }
        let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
        detect_by_extension(extension).unwrap_or_else(|| detect_by_content(text))
    }

    /// Returns the formats to try, in order, until one yields text. A source file without comments is read verbatim.
    pub(super) fn with_fallback(self) -> impl Iterator<Item = Self> {
        let otherwise = matches!(self, Self::Source(_)).then_some(Self::Listing);
        std::iter::once(self).chain(otherwise)
    }

    /// Whether this format's parser determines the `OpenConstruct` that a segment passes on to the next
    /// segment. If false, the splitter determines it.
    pub(super) const fn parser_tracks_open_construct(self) -> bool {
        !matches!(
            self,
            Self::Markdown | Self::Mdx | Self::Html | Self::Component | Self::Xml | Self::Table
        )
    }

    pub(super) const fn document_kind(self) -> DocumentKind {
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

fn detect_by_file_name(name: &str) -> Option<InputFormat> {
    match name {
        "makefile" | "gnumakefile" | "dockerfile" | "containerfile" | "cmakelists.txt" | "justfile"
        | "gemfile" | "rakefile" => Some(InputFormat::Source(&HASH)),
        "jenkinsfile" => Some(InputFormat::Source(&SLASH)),
        _ => None,
    }
}

fn detect_by_extension(extension: &str) -> Option<InputFormat> {
    let format = match extension {
        "md" | "markdown" | "mdown" | "mkd" | "qmd" | "rmd" => InputFormat::Markdown,
        "mdx" => InputFormat::Mdx,
        "html" | "htm" | "xhtml" | "shtml" | "mhtml" | "php" | "phtml" => InputFormat::Html,
        "vue" | "svelte" => InputFormat::Component,
        "xml" | "svg" | "rss" | "atom" | "xsd" | "xsl" | "xslt" | "opml" | "dita" | "docbook" | "tei"
        | "xlf" | "xliff" | "kml" | "gpx" | "plist" => InputFormat::Xml,
        "adoc" | "asciidoc" => InputFormat::AsciiDoc,
        "txt" | "text" | "rst" | "org" | "tex" | "eml" | "mbox" | "textile" | "wiki" | "man" => {
            InputFormat::Text
        }
        "json" | "jsonc" | "json5" | "jsonl" | "ndjson" | "ipynb" | "geojson" | "har" | "webmanifest"
        | "topojson" => InputFormat::Json,
        "yaml" | "yml" => InputFormat::Settings(SettingsDialect::Yaml),
        "toml" => InputFormat::Settings(SettingsDialect::Toml),
        "ini" | "cfg" | "conf" | "properties" | "env" | "po" | "pot" | "desktop" | "editorconfig"
        | "strings" => InputFormat::Settings(SettingsDialect::Ini),
        "csv" | "tsv" | "psv" => InputFormat::Table,
        "srt" | "vtt" => InputFormat::Subtitles,
        "log" => InputFormat::Log,
        "rs" | "c" | "h" | "cc" | "cpp" | "cxx" | "hh" | "hpp" | "hxx" | "java" | "js" | "mjs" | "cjs"
        | "jsx" | "ts" | "tsx" | "go" | "swift" | "kt" | "kts" | "scala" | "cs" | "proto" | "zig"
        | "dart" | "css" | "scss" | "less" | "groovy" | "gradle" | "m" | "mm" | "v" | "sv" | "glsl"
        | "wgsl" => InputFormat::Source(&SLASH),
        "tf" | "hcl" => InputFormat::Source(&SLASH_AND_HASH),
        "py" | "pyi" | "pyx" => InputFormat::Source(&PYTHON),
        "sh" | "bash" | "zsh" | "fish" | "rb" | "pl" | "pm" | "r" | "jl" | "cmake" | "mk" | "ps1" | "nix"
        | "ex" | "exs" | "tcl" | "awk" | "lock" => InputFormat::Source(&HASH),
        "sql" | "lua" | "hs" | "elm" | "adb" | "ads" | "vhd" | "vhdl" => InputFormat::Source(&DASH),
        "lisp" | "cl" | "el" | "clj" | "cljs" | "scm" | "rkt" | "asm" | "s" => {
            InputFormat::Source(&SEMICOLON)
        }
        "erl" | "hrl" | "sty" | "cls" => InputFormat::Source(&PERCENT),
        _ => return None,
    };
    Some(format)
}

fn detect_by_content(text: &[u8]) -> InputFormat {
    let text = text.trim_ascii_start();
    let begins = |word: &[u8]| {
        text.get(..word.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    if begins(b"<!doctype html") || begins(b"<html") {
        InputFormat::Html
    } else if begins(b"<?xml") {
        InputFormat::Xml
    } else if begins(b"{") || begins(b"[{") {
        InputFormat::Json
    } else if begins(b"WEBVTT") {
        InputFormat::Subtitles
    } else if begins(b"#!") {
        InputFormat::Source(&HASH)
    } else {
        InputFormat::Text
    }
}

#[cfg(test)]
mod tests;
