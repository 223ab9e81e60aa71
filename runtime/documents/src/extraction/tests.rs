//! A recognized file is read through its extracted text, which is produced once.

use std::fmt::Write as _;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::job::document::{DocumentSlice, SkipReason};
use anthill_contracts::job::extracted_text::TextRef;
use anthill_contracts::job::spec::InputSpec;
use anthill_contracts::ports::extractor::DocumentPart;
use anthill_contracts::ports::sources::{Document, InputSources as _, SourceError};
use tempfile::TempDir;

use super::*;
use crate::{FolderSources, SourceLimits};

/// Reads `.book` files, whose pages follow zero bytes or a mail's headers. A file without one is scanned.
#[derive(Default)]
struct Books {
    extractions: AtomicUsize,
}

impl Extractor for Books {
    fn recognizes(&self, path: &str, _: &[u8]) -> bool {
        Path::new(path)
            .extension()
            .is_some_and(|extension| extension == "book")
    }

    fn extract(&self, _: &str, bytes: &[u8]) -> Result<ExtractedText, SkipReason> {
        self.extractions.fetch_add(1, Ordering::Relaxed);
        let content = String::from_utf8_lossy(bytes).replace("\r\n\r\n", "\0");
        let mut book = ExtractedText::default();
        for (number, page) in (1..).zip(content.split('\0').skip(1)) {
            let start = book.text.len() as u64;
            let part = DocumentPart::Page(number);
            book.locations.push(Location { start, part });
            write!(book.text, "{page}\n\n").expect("a string grows");
        }
        (!book.text.is_empty()).then_some(book).ok_or(SkipReason::Scanned)
    }
}

struct Shelf {
    dir: TempDir,
    books: Arc<Books>,
    sources: FolderSources,
}

impl Shelf {
    fn of(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        for (path, content) in files {
            fs::write(dir.path().join(path), content).expect("the file can be written");
        }
        let input = InputSpec {
            path: dir.path().to_owned(),
            include: Vec::new(),
            exclude: Vec::new(),
        };
        let books = Arc::<Books>::default();
        let sources = FolderSources::open(&[input], SourceLimits::default()).expect("the input exists");
        let sources = sources.with_extractor(books.clone(), dir.path());
        Self { dir, books, sources }
    }

    fn extractions(&self) -> usize {
        self.books.extractions.load(Ordering::Relaxed)
    }

    fn place(&self, path: &str, quote: &str) -> SourceRange {
        let found = self.sources.locate(path, quote).expect("it can be read");
        found.expect("the quotation is there").place
    }
}

fn whole(document: &Document) -> DocumentSlice {
    DocumentSlice {
        path: document.path.clone(),
        digest: document.digest,
        start: 0,
        end: document.bytes,
    }
}

#[test]
fn offsets_refer_to_text_extracted_once() {
    let mut long = String::from("cover");
    for page in 1..=700 {
        write!(
            long,
            "\0{}Berth {page} is free.",
            "Tides come and go. ".repeat(10)
        )
        .expect("a string grows");
    }
    let shelf = Shelf::of(&[("a.book", &long), ("b.book", "\0The gate shuts at nine.")]);
    let sources = &shelf.sources;
    let documents = sources.list().expect("a listing").documents;
    assert!(documents[0].bytes > MEMORY_BYTES_MAX as u64 && !documents[0].cuts.is_empty());
    for (document, quote, page) in [
        (&documents[0], "Berth 699 is free.", "page 699"),
        (&documents[1], "gate shuts at nine", "page 1"),
    ] {
        let path = &document.path;
        let text = sources.bytes(path, 0, u64::MAX).expect("the text");
        let digest = Digest::of(&text);
        assert_eq!(
            (document.bytes, document.extracted),
            (text.len() as u64, Some(digest))
        );
        let place = shelf.place(path, quote);
        let quoted = sources.bytes(path, place.start, place.end - place.start);
        assert_eq!(quoted.as_deref(), Ok(quote.as_bytes()));
        let passages = sources.read(&whole(document)).expect("the passages");
        let holding = passages.iter().find(|passage| passage.text.contains(quote));
        assert!(holding.is_some_and(|passage| passage.start <= place.start && place.end <= passage.end));
        let provenance = sources.provenance(path, place).expect("its provenance");
        assert_eq!(provenance.location.as_deref(), Some(page));
        assert_eq!(provenance.extracted, Some(TextRef::new(path, digest)));
        assert_eq!(sources.bytes(path, u64::MAX, 1), Ok(Vec::new()));
    }
    assert_eq!(sources.list().expect("a listing").documents, documents);
    assert_eq!(shelf.extractions(), 2);
    assert_eq!(
        fs::read_dir(shelf.dir.path()).expect("the folder").count(),
        2,
        "no file is left"
    );
}

#[test]
fn a_change_is_detected_even_if_the_text_is_the_same() {
    let shelf = Shelf::of(&[("a.book", "old\0The gate shuts at nine.")]);
    let listed = whole(&shelf.sources.list().expect("a listing").documents[0]);
    fs::write(shelf.dir.path().join("a.book"), "newer\0The gate shuts at nine.").expect("it is written");
    assert!(matches!(
        shelf.sources.read(&listed),
        Err(SourceError::Changed { .. })
    ));
}

#[test]
fn unextractable_file_is_skipped_with_a_reason() {
    let shelf = Shelf::of(&[
        ("blank.book", "\0 "),
        ("plain.txt", "Plain text."),
        ("scan.book", "pixels"),
    ]);
    let listing = shelf.sources.list().expect("a listing");
    let skipped = listing
        .skipped
        .iter()
        .map(|file| (file.path.as_str(), file.reason));
    let expected = [
        ("blank.book", SkipReason::Empty),
        ("scan.book", SkipReason::Scanned),
    ];
    assert_eq!(skipped.collect::<Vec<_>>(), expected);
    assert_eq!(
        (listing.documents.len(), listing.documents[0].extracted),
        (1, None)
    );
}

#[test]
fn file_listed_as_plain_text_is_not_extracted() {
    let mail = "Subject: Gate\r\n\r\nThe gate shuts at nine.\n";
    let shelf = Shelf::of(&[("a.book", mail)]);
    let extracted = whole(&shelf.sources.list().expect("a listing").documents[0]);
    let plain = DocumentSlice {
        digest: Digest::of(mail.as_bytes()),
        end: mail.len() as u64,
        ..extracted
    };
    assert_eq!(shelf.sources.read(&plain).expect("it has not changed").len(), 2);
    assert_eq!(shelf.place("a.book", "The gate shuts").start, 17);
    assert_eq!(
        shelf.sources.bytes("a.book", 0, 7).as_deref(),
        Ok(&b"Subject"[..])
    );
}

#[test]
fn a_listing_stops_when_it_has_enough() {
    let shelf = Shelf::of(&[("a.book", "\0One."), ("b.book", "\0Two."), ("c.book", "\0Three.")]);
    let listing = shelf.sources.list_until(&|found| !found.documents.is_empty());
    assert_eq!(
        (listing.expect("a listing").documents.len(), shelf.extractions()),
        (1, 1)
    );
}

#[test]
fn quoted_row_has_its_header_in_any_format() {
    let shelf = Shelf::of(&[
        (
            "a.book",
            "\0Our berths.\n\n| Berth | Depth |\n| North quay | nine fathoms |",
        ),
        (
            "b.csv",
            "Berth,Depth\nSouth quay,two fathoms\nNorth quay,nine fathoms\n",
        ),
    ]);
    let header = |path: &str, quote: &str| {
        let provenance = shelf.sources.provenance(path, shelf.place(path, quote));
        provenance.expect("its provenance").header
    };
    assert_eq!(header("a.book", "nine fathoms").as_deref(), Some("Berth | Depth"));
    assert_eq!(header("b.csv", "nine fathoms").as_deref(), Some("Berth | Depth"));
    assert_eq!(header("a.book", "Our berths"), None);
}
