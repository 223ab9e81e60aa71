//! Listing and reading folders as documents with correct offsets, whatever files they contain.

use std::fs;
use std::path::Path;

use anthill_contracts::job::document::Encoding;
use anthill_contracts::ports::sources::Document;
use anthill_kit::extent::extent;

use super::byte_search::WINDOW_BYTES;
use super::*;

mod example;
mod fuzz;
mod hostile;
mod properties;
mod structure;

/// A folder with these files, as the one input of a job.
struct Folder {
    dir: tempfile::TempDir,
    sources: FolderSources,
}

impl Folder {
    fn new(files: &[(&str, &[u8])]) -> Self {
        Self::with_limits(files, SourceLimits::default())
    }

    fn with_limits(files: &[(&str, &[u8])], limits: SourceLimits) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        for (path, bytes) in files {
            let full = dir.path().join(path);
            fs::create_dir_all(full.parent().expect("every path has a folder"))
                .expect("the folder can be made");
            fs::write(full, bytes).expect("the file can be written");
        }
        let sources = FolderSources::open(&[input(dir.path())], limits).expect("the input exists");
        Self { dir, sources }
    }

    fn list(&self) -> DocumentListing {
        self.sources.list().expect("the input can be listed")
    }

    fn document(&self, path: &str) -> Document {
        let documents = self.list().documents;
        documents
            .into_iter()
            .find(|document| document.path == path)
            .expect("the document is listed")
    }

    fn locate(&self, path: &str, quote: &str) -> Option<LocatedQuote> {
        let found = self
            .sources
            .locate(path, quote)
            .expect("the document can be read");
        if let Some(found) = &found {
            self.check_bytes(path, found);
        }
        found
    }

    /// What an independent reader does: cut the bytes out of the file and decode them.
    fn check_bytes(&self, path: &str, found: &LocatedQuote) {
        let bytes = fs::read(self.dir.path().join(path)).expect("the file can be read");
        let cut = &bytes[at(found.place.start)..at(found.place.end)];
        let text = encoding::decode(cut, found.encoding).expect("a quotation is cut at letters");
        assert_eq!(text, found.quote);
        assert_eq!(text.trim(), text);
    }
}

fn at(offset: u64) -> usize {
    usize::try_from(offset).expect("test files are small")
}

fn input(path: &Path) -> InputSpec {
    InputSpec {
        path: path.to_path_buf(),
        include: Vec::new(),
        exclude: Vec::new(),
    }
}

/// The slices that readers are given: the document between its cuts.
fn slices(document: &Document) -> Vec<DocumentSlice> {
    let starts = std::iter::once(0).chain(document.cuts.iter().copied());
    let ends = document.cuts.iter().copied().chain([document.bytes]);
    starts
        .zip(ends)
        .map(|(start, end)| slice(document, start, end))
        .collect()
}

fn slice(document: &Document, start: u64, end: u64) -> DocumentSlice {
    DocumentSlice {
        path: document.path.clone(),
        digest: document.digest,
        start,
        end,
    }
}

#[test]
fn a_mixed_folder_is_listed_in_order_with_reasons() {
    let limits = SourceLimits {
        file_bytes_max: 1000,
        ..SourceLimits::default()
    };
    let folder = Folder::with_limits(
        &[
            ("b/page.html", b"<p>Some words</p>"),
            ("a.md", b"# Words\n"),
            ("latin.txt", b"Fu\xdfg\xe4nger gehen"),
            ("broken.txt", b"\xc3\xa4 and \xe4 mixed"),
            ("empty.txt", b""),
            ("image.png", b"\x89PNG\r\n\x1a\n\0\0\0"),
            ("large.txt", &[b'a'; 1001]),
            ("exact.txt", &[b'a'; 1000]),
            ("c.rs", b"// Words\n"),
        ],
        limits,
    );
    let listing = folder.list();
    let paths: Vec<&str> = listing
        .documents
        .iter()
        .map(|document| document.path.as_str())
        .collect();
    assert_eq!(paths, ["a.md", "b/page.html", "c.rs", "exact.txt", "latin.txt"]);
    let skipped: Vec<(&str, SkipReason)> = listing
        .skipped
        .iter()
        .map(|skipped| (skipped.path.as_str(), skipped.reason))
        .collect();
    assert_eq!(
        skipped,
        [
            ("broken.txt", SkipReason::UnknownEncoding),
            ("empty.txt", SkipReason::Empty),
            ("image.png", SkipReason::Binary),
            ("large.txt", SkipReason::TooLarge),
        ]
    );
    assert_eq!(listing.documents[4].encoding, Encoding::Latin1);
}

#[test]
fn an_empty_folder_lists_nothing() {
    assert_eq!(Folder::new(&[]).list(), DocumentListing::default());
}

#[test]
fn quotations_are_located_in_utf8_with_bom_and_crlf() {
    let text = "\u{feff}Erste Zeile mit \u{dc}mlaut\r\nund die zweite Zeile.\r\n";
    let folder = Folder::new(&[("a.txt", text.as_bytes())]);
    let exact = folder
        .locate("a.txt", "mit \u{dc}mlaut")
        .expect("it stands there");
    assert_eq!(exact.place.start, 15);
    let over_lines = folder
        .locate("a.txt", "  \u{dc}mlaut und die zweite ")
        .expect("it stands there");
    assert_eq!(over_lines.quote, "\u{dc}mlaut\r\nund die zweite");
    let passages = folder
        .sources
        .read(&slices(&folder.document("a.txt"))[0])
        .expect("it can be read");
    assert_eq!(passages[0].start, 3);
    assert_eq!(
        passages[0].text,
        "Erste Zeile mit \u{dc}mlaut und die zweite Zeile."
    );
}

#[test]
fn quotations_are_located_in_latin1() {
    let folder = Folder::new(&[("a.md", b"Die **Fu\xdfg\xe4nger** gehen\r\n\xfcber die Stra\xdfe.")]);
    let found = folder
        .locate("a.md", "Fu\u{df}g\u{e4}nger gehen \u{fc}ber")
        .expect("it stands there");
    assert_eq!(found.quote, "**Fu\u{df}g\u{e4}nger** gehen\r\n\u{fc}ber");
    assert_eq!((found.place.start, found.encoding), (4, Encoding::Latin1));
    let exact = folder
        .locate("a.md", "\u{fc}ber die Stra\u{df}e")
        .expect("it stands there");
    assert_eq!(exact.place.end - exact.place.start, 15);
    assert_eq!(folder.locate("a.md", "\u{20ac}uro zeichen"), None);
}

#[test]
fn quotations_span_window_and_segment_boundaries() {
    let needle = "the needle in the haystack";
    for filler in [
        WINDOW_BYTES - 10,
        WINDOW_BYTES - 26,
        WINDOW_BYTES,
        3 * WINDOW_BYTES - 1,
    ] {
        let text = format!("{} {needle} {}", "x".repeat(filler - 1), "y".repeat(1000));
        let folder = Folder::new(&[("a.txt", text.as_bytes())]);
        let found = folder.locate("a.txt", needle).expect("it stands there");
        assert_eq!(found.place.start, filler as u64);
    }
}

/// A quotation that went on over a cut was refused where a line end in it was another one, and half a word behind a cut
/// was taken for a whole one.
#[test]
fn quotations_span_the_chunks_of_a_long_document() {
    let limits = SourceLimits {
        chunk_bytes: 1024,
        ..SourceLimits::default()
    };
    let lines: Vec<String> = (0..120)
        .map(|number| format!("Line number{number} says that ants find phero-\nmone on their way un-\nable"))
        .collect();
    let text = lines.join("\n");
    for (path, end) in [
        ("a.txt", "\n"),
        ("b.txt", "\r\n"),
        ("a.html", "\n"),
        ("a.md", "\n"),
    ] {
        let folder = Folder::with_limits(&[(path, text.replace('\n', end).as_bytes())], limits);
        assert!(folder.document(path).cuts.len() > 5);
        for number in 0..119 {
            let quote = format!(
                "number{number} says that ants find pheromone on their way unable Line number{} says",
                number + 1
            );
            assert!(folder.locate(path, &quote).is_some(), "{path}: {quote}");
            let half = format!("able Line number{} says", number + 1);
            assert_eq!(folder.locate(path, &half), None, "{path}");
        }
    }
}

/// The marker of a word may begin long before what is kept of the segments before.
#[test]
fn long_markup_before_a_split_keeps_matching_correct() {
    let limits = SourceLimits {
        chunk_bytes: 1024,
        ..SourceLimits::default()
    };
    let link = format!(
        "<a href=\"{}\">Ants walk\nhome</a> and <i>sleep\nthere</i>.",
        "x".repeat(700)
    );
    let text = format!("<p>{}</p>", [link.as_str(); 12].join("</p>\n<p>"));
    let yaml = "key:\n# Some words of a remark.\n- Ants walk home.\n".repeat(200);
    let folder = Folder::with_limits(
        &[("a.html", text.as_bytes()), ("a.yaml", yaml.as_bytes())],
        limits,
    );
    for path in ["a.html", "a.yaml"] {
        assert!(folder.document(path).cuts.len() > 2);
        assert_eq!(folder.locate(path, "Ants walk  home and wake there"), None);
    }
    assert!(
        folder
            .locate("a.html", "Ants walk home and sleep there")
            .is_some()
    );
    assert!(folder.locate("a.yaml", "words of  a remark").is_some());
}

#[test]
fn absent_quotation_is_not_located() {
    let folder = Folder::new(&[("a.txt", b"Ants walk home."), ("b.bin", b"Ants\0walk home.")]);
    assert_eq!(folder.locate("a.txt", "Ants walk away."), None);
    assert_eq!(
        folder.locate("a.txt", "walk"),
        None,
        "too short to prove anything"
    );
    assert_eq!(folder.locate("b.bin", "walk home."), None, "no document");
    let missing = folder.sources.locate("c.txt", "Ants walk home.");
    assert_eq!(
        missing,
        Err(SourceError::Missing {
            path: "c.txt".to_owned()
        })
    );
    let outside = folder.sources.locate("../c.txt", "Ants walk home.");
    assert_eq!(
        outside,
        Err(SourceError::Outside {
            path: "../c.txt".to_owned()
        })
    );
}

#[test]
fn changed_or_missing_file_is_rejected() {
    let folder = Folder::new(&[("a.txt", b"First words."), ("b.txt", b"Other words.")]);
    let slices: Vec<DocumentSlice> = folder.list().documents.iter().flat_map(slices).collect();
    fs::write(folder.dir.path().join("a.txt"), "Later words.").expect("the file can be written");
    fs::remove_file(folder.dir.path().join("b.txt")).expect("the file can be removed");
    assert_eq!(
        folder.sources.read(&slices[0]),
        Err(SourceError::Changed {
            path: "a.txt".to_owned()
        })
    );
    assert_eq!(
        folder.sources.read(&slices[1]),
        Err(SourceError::Missing {
            path: "b.txt".to_owned()
        })
    );
}

#[test]
fn slice_is_readable_without_a_prior_listing() {
    let folder = Folder::new(&[("a.md", b"# Title\n\nSome words.\n")]);
    let slices = slices(&folder.document("a.md"));
    let fresh = FolderSources::open(&[input(folder.dir.path())], SourceLimits::default()).expect("it exists");
    let passages = fresh.read(&slices[0]).expect("it can be read");
    assert_eq!(passages[0].heading.as_deref(), Some("Title"));
}

#[test]
fn byte_reads_are_clamped_to_limit_and_file() {
    let folder = Folder::new(&[("a.txt", b"0123456789")]);
    let bytes = |start, most| folder.sources.bytes("a.txt", start, most);
    assert_eq!(bytes(2, 3), Ok(b"234".to_vec()));
    assert_eq!(bytes(8, 100), Ok(b"89".to_vec()));
    assert_eq!(bytes(100, 100), Ok(Vec::new()));
    assert!(matches!(
        folder.sources.bytes("../a", 0, 1),
        Err(SourceError::Outside { .. })
    ));
}

/// Permissions do not stop a privileged user, so a file is taken whose first byte no user can read.
#[cfg(target_os = "linux")]
#[test]
fn unreadable_file_is_reported() {
    let inputs = [input(Path::new("/proc/self/mem"))];
    let sources = FolderSources::open(&inputs, SourceLimits::default()).expect("the file exists");
    let listing = sources.list().expect("the input can be listed");
    assert_eq!((listing.documents.len(), listing.skipped.len()), (0, 1));
    assert_eq!(listing.skipped[0].reason, SkipReason::Unreadable);
    assert!(matches!(
        sources.locate("mem", "Some words."),
        Err(SourceError::Unreadable { .. })
    ));
}

/// A filter that matches no test, and marks the process that runs only one.
const ALONE: &str = "alone-in-its-process";

/// 20 MB, read by eight readers at once.
#[test]
fn a_large_file_is_listed_and_read_in_bounded_memory() {
    // Other tests would add to the memory of this process, so the test runs again in one of its own.
    if !std::env::args().any(|argument| argument == ALONE) {
        let name = "tests::a_large_file_is_listed_and_read_in_bounded_memory";
        let mut alone = std::process::Command::new(std::env::current_exe().expect("its own program"));
        let output = alone.args(["--exact", name, ALONE]).output().expect("it starts");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("ok. 1 passed"), "{report}");
        return;
    }
    let mib = extent(3, 20);
    let paragraph = format!(
        "## Part\n\n{}\n\n```\ncode\n```\n\n",
        "Ants find **short** paths home. ".repeat(30)
    );
    let text = paragraph.repeat(mib * 1024 * 1024 / paragraph.len());
    let folder = Folder::new(&[
        ("big.md", text.as_bytes()),
        ("line.txt", "word ".repeat(mib * 200_000).as_bytes()),
    ]);
    drop(text);
    let documents = folder.list().documents;
    assert!(documents.iter().all(|document| document.cuts.len() > mib * 15));
    let all: Vec<DocumentSlice> = documents.iter().flat_map(slices).collect();
    let before = resident_kib();
    std::thread::scope(|scope| {
        for reader in 0..8 {
            let all = &all;
            let sources = &folder.sources;
            scope.spawn(move || {
                for slice in all.iter().skip(reader).step_by(8) {
                    let passages = sources.read(slice).expect("it can be read");
                    assert!(!passages.is_empty());
                }
            });
        }
    });
    if let (Some(before), Some(after)) = (before, resident_kib()) {
        assert!(after < before + 64 * 1024, "reading took {} KiB", after - before);
    }
}

fn resident_kib() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

#[test]
fn chunk_size_is_clamped() {
    let chunk = |chunk_bytes: u64| {
        let limits = SourceLimits {
            chunk_bytes,
            ..SourceLimits::default()
        };
        limits.chunk_size() as u64
    };
    let least = SourceLimits::CHUNK_BYTES_MIN;
    let most = SourceLimits::CHUNK_BYTES_MAX;
    assert_eq!([most - 1, most, most + 1].map(chunk), [most - 1, most, most]);
    assert_eq!([least - 1, least].map(chunk), [least; 2]);
}
