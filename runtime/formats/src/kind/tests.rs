//! Tests of file type detection.

use super::*;

const PDF: &[u8] = b"%PDF-1.7\n1 0 obj\n<<>>\nendobj\n%%EOF\n";
const MESSAGE: &[u8] = b"Received: by mx\n\tfor you\nFrom: ana@example.org\n\nHello";

#[test]
fn content_takes_precedence_over_the_name() {
    let cases: [(&str, &[u8], DocumentFormat); 9] = [
        ("scan", PDF, DocumentFormat::Pdf),
        ("report.docx", PDF, DocumentFormat::Pdf),
        (
            "download",
            &[b"HTTP/1.1 200 OK\r\n\r\n", PDF].concat(),
            DocumentFormat::Pdf,
        ),
        (
            "export.bin",
            b"PK\x03\x04..[Content_Types].xml",
            DocumentFormat::Package,
        ),
        ("CUT.XLSX", b"PK\x03\x04", DocumentFormat::Package),
        ("zeros.PDF", &[0; 9], DocumentFormat::Unknown),
        ("cur/1700000000.M1P2.host:2,S", MESSAGE, DocumentFormat::Mail),
        (
            "Inbox",
            b"From ana Mon Jan  5 10:00:00 2026\nFrom: ana\n\nHi",
            DocumentFormat::Mail,
        ),
        (
            "NOTE.EML",
            b"\xEF\xBB\xBFSubject: Hi\r\n\r\nText",
            DocumentFormat::Mail,
        ),
    ];
    for (path, bytes, kind) in cases {
        assert_eq!(DocumentFormat::detect(path, bytes), Some(kind), "{path}");
    }
}

#[test]
fn other_files_are_left_to_the_text_readers() {
    let cases: [(&str, &[u8]); 10] = [
        ("notes.pdf", b"Only text."),
        ("format.md", b"A file starts with %PDF-1.7 and has endobj."),
        (
            "memo.txt",
            b"From: Ana\nTo: Bo\nDate: today\nSubject: Keys\n\nReturn them.",
        ),
        ("response.http", b"Content-Type: text/html\n\n<p>"),
        ("story", b"From here on\nthings: changed\n"),
        ("pasted.eml", b"Dear Bo,\n\nthe keys are here."),
        ("pasted.eml", b"Note: the keys are here.\n"),
        ("fix.patch", MESSAGE),
        ("photos.zip", b"PK\x03\x04"),
        ("docs/~$lease.docx", &[3, 0, 0]),
    ];
    for (path, bytes) in cases {
        assert_eq!(DocumentFormat::detect(path, bytes), None, "{path}");
    }
}
