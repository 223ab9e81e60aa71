//! Tests of PDF files, which are written here object by object.

use std::io::Write;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use pdf_extract::{Document, EncryptionState, EncryptionVersion, Object, Permissions};

use super::*;
use crate::limits::{ANY_RATIO_BYTES_MAX, MIB};
use crate::text::tests::read;

mod fuzz;
mod scale;

const SCAN: &str = "q 595 0 0 842 0 0 cm /Scan Do Q";

/// `/F` is Helvetica, `/U` has a map to Unicode, `/N` has none, and `/J` is Japanese. `/Form` has another font called `/F`.
const RESOURCES: &str = "<</Font<</F<</Subtype/Type1/BaseFont/Helvetica/Encoding/WinAnsiEncoding>>\
    /U<</Encoding/Identity-H/ToUnicode 3 0 R/DescendantFonts[<</W[1 3 500]>>]>>/N<</DescendantFonts[<<>>]>>\
    /J<</Encoding/90ms-RKSJ-H/DescendantFonts[<<>>]>>>>/XObject<</Scan 4 0 R/Form 5 0 R>>>>";

fn stream(entries: &str, content: &[u8]) -> Vec<u8> {
    let start = format!("<<{entries}/Length {}>>\nstream\n", content.len());
    [start.as_bytes(), content, b"\nendstream"].concat()
}

/// Returns a file with one page for each content object. The first of these is object 6.
fn file(contents: &[Vec<u8>]) -> Vec<u8> {
    let kids: Vec<String> = (0..contents.len())
        .map(|index| format!("{} 0 R", 6 + contents.len() + index))
        .collect();
    let form = "/Subtype/Form/Resources<</XObject<</Form 5 0 R>>/Font<</F<</BaseFont/Courier/Encoding<</Differences[65/Euro]>>>>>>>>";
    let mut objects = vec![
        b"<</Type/Catalog/Pages 2 0 R>>".to_vec(),
        format!("<</Type/Pages/Resources{RESOURCES}/Kids[{}]>>", kids.join(" ")).into_bytes(),
        stream("", b"beginbfchar <0004> <00660069> endbfchar beginbfrange <0001> <0003> <0430> <05> <06> [<05D0> <05D1>] endbfrange"),
        stream("/Subtype/Image/Width 1", b"(not) Tj"),
        stream(form, b"BT /F 10 Tf (A5) Tj ET /Form Do"),
    ];
    objects.extend_from_slice(contents);
    objects.extend(
        (0..contents.len()).map(|index| format!("<</Type/Page/Contents {} 0 R>>", 6 + index).into_bytes()),
    );
    let mut bytes = b"%PDF-1.7\n".to_vec();
    let mut index = format!("xref\n0 {}\n0000000000 65535 f \n", objects.len() + 1).into_bytes();
    for (object, id) in objects.iter().zip(1..) {
        writeln!(index, "{:010} 00000 n ", bytes.len()).expect("memory");
        bytes.extend([format!("{id} 0 obj\n").as_bytes(), object, b"\nendobj\n"].concat());
    }
    let trailer = format!(
        "trailer\n<</Size {}/Root 1 0 R>>\nstartxref\n{}\n%%EOF\n",
        objects.len() + 1,
        bytes.len()
    );
    [bytes, index, trailer.into_bytes()].concat()
}

pub(crate) fn pdf(pages: &[&str]) -> Vec<u8> {
    file(
        &pages
            .iter()
            .map(|page| stream("", page.as_bytes()))
            .collect::<Vec<_>>(),
    )
}

/// Returns the operators that show each text at its position, in 10 points.
pub(crate) fn placed(texts: &[(u32, u32, &str)]) -> String {
    let each = texts
        .iter()
        .map(|(x, y, text)| format!("BT /F 10 Tf {x} {y} Td ({text}) Tj ET\n"));
    each.collect::<Vec<_>>().concat()
}

#[track_caller]
fn check(pages: &[&str], expected: &str) {
    assert_eq!(read("a.pdf", &pdf(pages)).as_deref(), Ok(expected));
}

#[test]
fn lines_become_paragraphs_also_across_pages() {
    let body = placed(&[
        (70, 700, "Either party may end this agreement by a written noti-"),
        (
            70,
            688,
            "fication, which must be sent to the landlord or a third-",
        ),
        (70, 676, "party agent."),
        (70, 664, "\\225 Keys are returned."),
        (
            70,
            640,
            "The deposit is paid back by the landlord within a period of",
        ),
        (300, 40, "1"),
    ]);
    check(
        &[
            &format!("BT /F 20 Tf 70 740 Td (Lease) Tj ET {body}"),
            &placed(&[(70, 700, "ten days.")]),
        ],
        "<page 1># Lease\n\nEither party may end this agreement by a written notification, which must be sent to the \
         landlord or a third-party agent.\n\n• Keys are returned.\n\n\
         The deposit is paid back by the landlord within a period of <page 2>ten days.",
    );
}

#[test]
fn all_text_operators_forms_and_rotations_are_read() {
    let content = "% comment\n\n/Odd cs BI /W 1 ID (\u{1}EI\u{1} EI 0 1 -1 0 600 0 cm BT /F 10 Tf 12 TL 70 500 Td \
        [(K)40(ey)-300(costs)] TJ (are \\(still\\)) ' 0 0 <646f6e65> \" ET 1 0 0 1 96 476 cm /Form Do";
    check(&[content], "<page 1>Key costs are (still) done €5");
}

#[test]
fn composite_fonts_are_decoded() {
    check(
        &[
            "BT /U 10 Tf <00010002> Tj 10 0 Td <00030004> Tj 0 -50 Td <00060005> Tj /J 10 Tf 0 -50 Td <93fa967b41> Tj ET",
        ],
        "<page 1>абвfi\n\nאב\n\n日本A",
    );
}

#[test]
fn aligned_cells_become_rows_under_their_header() {
    let first = placed(&[
        (70, 180, "Terms"),
        (70, 164, "Supplier"),
        (200, 164, "Notice"),
        (330, 164, "Fee"),
        (70, 148, "Ada"),
        (200, 148, "two weeks before"),
        (200, 136, "the end"),
        (400, 148, "12"),
        (70, 120, "Bo"),
        (400, 120, "30"),
    ]);
    let second = placed(&[
        (70, 700, "Cy"),
        (200, 700, "none"),
        (400, 700, "45"),
        (70, 684, "Di"),
        (200, 684, "a day"),
        (400, 684, "50"),
        (70, 650, "1."),
        (90, 650, "First."),
        (70, 638, "2."),
        (90, 638, "Second."),
    ]);
    check(
        &[
            &first.replace("(two weeks before) Tj", "[(two )-900(weeks before)] TJ"),
            &second,
        ],
        "<page 1>Terms\n\n| Supplier | Notice | Fee |\n| Ada | two weeks before the end | 12 |\n| Bo |  | 30 |\n\n\
         <page 2>| Supplier | Notice | Fee |\n| Cy | none | 45 |\n| Di | a day | 50 |\n\n1. First.\n\n2. Second.",
    );
}

#[test]
fn narrow_gaps_and_labels_do_not_end_a_table() {
    let rows = placed(&[
        (70, 700, "Units sold"),
        (120, 700, "Item"),
        (104, 686, "12"),
        (120, 686, "Rope"),
        (70, 672, "Spare"),
        (104, 658, "30"),
        (120, 658, "Sail"),
        (70, 644, "End."),
    ]);
    check(
        &[&rows],
        "<page 1>| Units sold | Item |\n| 12 | Rope |\n| Spare |\n| 30 | Sail |\n\nEnd.",
    );
}

/// Returns the cells of lines with semicolons, row by row, in columns of 100 points.
fn cells(lines: &str) -> Vec<(u32, u32, &str)> {
    let rows = lines.split('\n').zip(0..);
    let all = rows.flat_map(|(line, row)| {
        let texts = line.split(';').zip(0..);
        texts.map(move |(text, column)| (70 + 100 * column, 700 - 24 * row, text))
    });
    all.filter(|cell| !cell.2.is_empty()).collect()
}

#[test]
fn an_irregular_row_does_not_end_a_table() {
    let note = "closed until the roof has been repaired";
    let lines =
        format!("Room;Floor;Use\nHall;top;talks\nDen;{note}\nLoft;top;rest\n{note}\nBar;low;food\n{note}");
    check(
        &[&placed(&cells(&lines))],
        &format!(
            "<page 1>[No header is marked below: the first row may be data.]\n\n| Room | Floor | Use |\n| Hall | top | talks |\n| Den | {note} |\n| Loft | top | rest |\n\
             | {note} |\n| Bar | low | food |\n\n{note}"
        ),
    );
}

#[test]
fn a_table_that_is_drawn_by_column_is_read_by_row() {
    let mut texts = cells("Room;Floor;Use\nHall;top;talks\nDen;low;games\nBar;low;food");
    texts.sort_by_key(|cell| cell.0);
    check(
        &[&placed(&texts)],
        "<page 1>[No header is marked below: the first row may be data.]\n\n| Room | Floor | Use |\n| Hall | top | talks |\n| Den | low | games |\n| Bar | low | food |",
    );
}

#[test]
fn amounts_are_not_a_header_but_years_are() {
    check(
        &[&placed(&cells("3/5/26;Hall;7\n4/5/26;Den;8"))],
        "<page 1>3/5/26 | Hall | 7\n\n4/5/26 | Den | 8",
    );
    check(
        &[&placed(&cells("Hall;1,250;7\nDen;900;8"))],
        "<page 1>Hall | 1,250 | 7\n\nDen | 900 | 8",
    );
    check(
        &[&placed(&cells(";2025;2026\nDen;900;8"))],
        "<page 1>|  | 2025 | 2026 |\n| Den | 900 | 8 |",
    );
}

#[test]
fn columns_of_text_are_not_a_table() {
    let columns = [
        (70, 700, "The rent is due on"),
        (70, 688, "the first day of"),
        (300, 700, "each month and"),
        (300, 688, "is fixed."),
    ];
    check(
        &[&placed(&columns)],
        "<page 1>The rent is due on the first day of each month and is fixed.",
    );
}

#[test]
fn pages_that_cannot_be_read_are_named() {
    let text = stream("", placed(&[(70, 700, "Kept.")]).as_bytes());
    let broken = stream("/Filter/FlateDecode", b"\x78\x9C\xFF\xFF");
    let mixed = file(&[stream("", SCAN.as_bytes()), broken.clone(), stream("", b""), text]);
    let expected = "<page 1>[Content of page 1 was not read: scanned, without text; run OCR on it.]\n\n\
        <page 2>[Content of page 2 was not read: damaged or unsupported; export it again.]\n\n<page 4>Kept.";
    assert_eq!(read("a.pdf", &mixed).as_deref(), Ok(expected));
    let stamped = pdf(&[&(placed(&[(9, 9, "Case 1:24-cv-00123 Document 4 Filed 03/01/24")]) + SCAN)]);
    assert!(read("a.pdf", &stamped).is_ok_and(|text| text.contains("was not read")));
    let cases = [
        (
            pdf(&[SCAN, &(placed(&[(9, 9, "Scan 2")]) + SCAN)]),
            SkipReason::Scanned,
        ),
        (pdf(&["BT /N 10 Tf <00240025> Tj ET"]), SkipReason::Scanned),
        (pdf(&[""]), SkipReason::Empty),
        (file(&[broken]), SkipReason::Damaged),
        (mixed[..mixed.len() / 2].to_vec(), SkipReason::Damaged),
    ];
    for (index, (bytes, reason)) in cases.into_iter().enumerate() {
        assert_eq!(read("a.pdf", &bytes), Err(reason), "case {index}");
    }
}

#[test]
fn form_fields_are_read_and_wrong_offsets_repaired() {
    let original = String::from_utf8(pdf(&[""])).expect("ASCII");
    let edited = original.replace(
        "/Type/Page/",
        "/Type/Page/Annots[<</Rect[9 9 50 20]/AP<</N 5 0 R>>>>]/",
    );
    assert_eq!(read("a.pdf", edited.as_bytes()).as_deref(), Ok("<page 1>€5"));
}

#[test]
fn only_a_user_password_prevents_reading() {
    for (user_password, expected) in [
        ("", Ok("<page 1>Open.".to_owned())),
        ("secret", Err(SkipReason::Encrypted)),
    ] {
        let mut document = Document::load_mem(&pdf(&[&placed(&[(70, 700, "Open.")])])).expect("a file");
        document.trailer.set("ID", vec![Object::string_literal("id"); 2]);
        let version = EncryptionVersion::V2 {
            document: &document,
            owner_password: "owner",
            user_password,
            key_length: 128,
            permissions: Permissions::empty(),
        };
        document
            .encrypt(&EncryptionState::try_from(version).expect("a key"))
            .expect("it is encrypted");
        let mut bytes = Vec::new();
        document.save_to(&mut bytes).expect("it is written");
        assert_eq!(read("a.pdf", &bytes), expected);
    }
}

#[test]
fn stream_bombs_are_rejected() {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder
        .write_all(&vec![b' '; MIB / 4])
        .and_then(|()| encoder.flush())
        .expect("memory");
    let (header, blocks) = encoder.get_ref().split_at(2);
    let bomb = [header, &blocks.repeat(4 * ANY_RATIO_BYTES_MAX / MIB + 1)].concat();
    for entries in ["/Filter/FlateDecode", "/Type/ObjStm/Filter/FlateDecode"] {
        assert_eq!(
            read("a.pdf", &file(&[stream(entries, &bomb)])),
            Err(SkipReason::UnpacksTooLarge)
        );
    }
    let repeated = pdf(&[&"/Form Do ".repeat(100)]);
    assert_eq!(
        super::read(&repeated, &mut ByteBudget::new(10_000)),
        Err(SkipReason::UnpacksTooLarge)
    );
}

#[test]
fn overlapping_words_of_a_text_layer_stay_apart() {
    check(
        &["BT 3 Tr /F 10 Tf 50 700 Td (amendment ) Tj 30 0 Td (was ) Tj 15 0 Td (made) Tj ET"],
        "<page 1>amendment was made",
    );
}

#[test]
fn field_without_appearance_is_read_beside_its_label() {
    let fields = "/Annots[<</Rect[95 697 200 710]/Parent<</FT/Tx/V(Delft)>>>><</Rect[58 598 68 608]/FT/Btn/AS/Yes>><</Rect[95 500 200 510]/FT/Tx/Ff 8192/V(secret)>>]";
    let plain = pdf(&[&placed(&[(70, 700, "City:"), (70, 600, "Paid")])]);
    let form = String::from_utf8_lossy(&plain).replace("/Contents", &format!("{fields}/Contents"));
    assert_eq!(
        read("a.pdf", form.as_bytes()).as_deref(),
        Ok("<page 1>City: Delft\n\n☒ Paid")
    );
}
