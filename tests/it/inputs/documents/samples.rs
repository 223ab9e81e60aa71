//! Minimal valid PDF, workbook and email files.

use std::fmt::Write as _;
use std::io::{Cursor, Write as _};

use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

/// A mail whose answer is encoded and broken over two lines.
pub(super) const MAIL: &str = "From: master@harbour.example\r\nSubject: Winter berths\r\nMIME-Version: 1.0\r\n\
    Content-Type: text/plain; charset=iso-8859-15\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n\
    The mooring fee for ding=\r\nhies is =A49 a week.\r\n";

/// A PDF with one line on each page.
pub(super) fn pdf(pages: &[&str]) -> Vec<u8> {
    let contents = pages
        .iter()
        .map(|line| format!("BT /F1 12 Tf 72 700 Td ({line}) Tj ET"));
    pdf_of(&contents.collect::<Vec<_>>())
}

/// A PDF whose only page is an image.
pub(super) fn scanned_pdf() -> Vec<u8> {
    pdf_of(&["q 600 0 0 800 0 0 cm /Im1 Do Q".to_owned()])
}

/// A PDF with a line of text, followed by this many pages that are images.
pub(super) fn partly_scanned_pdf(line: &str, images: usize) -> Vec<u8> {
    let mut pages = vec![format!("BT /F1 12 Tf 72 700 Td ({line}) Tj ET")];
    pages.resize(1 + images, "q 600 0 0 800 0 0 cm /Im1 Do Q".to_owned());
    pdf_of(&pages)
}

fn pdf_of(contents: &[String]) -> Vec<u8> {
    let stream =
        |keys: &str, data: &str| format!("<< {keys} /Length {} >>\nstream\n{data}\nendstream", data.len());
    let kids: Vec<String> = (0..contents.len())
        .map(|page| format!("{} 0 R", 5 + 2 * page))
        .collect();
    let mut objects = vec![
        "<< /Type /Catalog /Pages 2 0 R >>".to_owned(),
        format!(
            "<< /Type /Pages /Kids [{}] /Count {} >>",
            kids.join(" "),
            kids.len()
        ),
        "<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica /Encoding /WinAnsiEncoding >>".to_owned(),
        stream(
            "/Type /XObject /Subtype /Image /Width 1 /Height 1 /ColorSpace /DeviceGray /BitsPerComponent 8",
            "\0",
        ),
    ];
    for content in contents {
        objects.push(format!(
            "<< /Type /Page /Parent 2 0 R /MediaBox [0 0 612 792] /Contents {} 0 R \
             /Resources << /Font << /F1 3 0 R >> /XObject << /Im1 4 0 R >> >> >>",
            objects.len() + 2
        ));
        objects.push(stream("", content));
    }
    let size = objects.len() + 1;
    let mut file = "%PDF-1.4\n".to_owned();
    let mut table = format!("xref\n0 {size}\n0000000000 65535 f \n");
    for (number, object) in (1..).zip(&objects) {
        writeln!(table, "{:010} 00000 n ", file.len()).expect("a string grows");
        writeln!(file, "{number} 0 obj\n{object}\nendobj").expect("a string grows");
    }
    format!(
        "{file}{table}trailer\n<< /Size {size} /Root 1 0 R >>\nstartxref\n{}\n%%EOF\n",
        file.len()
    )
    .into_bytes()
}

/// A workbook with one sheet, whose table starts in the cell B2.
pub(super) fn workbook(sheet: &str, rows: &[[&str; 2]]) -> Vec<u8> {
    const SCHEMAS: &str = "http://schemas.openxmlformats.org";
    let mut data = String::new();
    for (number, [left, right]) in (2..).zip(rows) {
        let cell =
            |column, text| format!(r#"<c r="{column}{number}" t="inlineStr"><is><t>{text}</t></is></c>"#);
        write!(
            data,
            r#"<row r="{number}">{}{}</row>"#,
            cell('B', left),
            cell('C', right)
        )
        .expect("a string grows");
    }
    let main = format!("{SCHEMAS}/spreadsheetml/2006/main");
    let relations = format!("{SCHEMAS}/officeDocument/2006/relationships");
    let relation = |kind: &str, target: &str| {
        format!(
            r#"<Relationships xmlns="{SCHEMAS}/package/2006/relationships">
            <Relationship Id="rId1" Type="{relations}/{kind}" Target="{target}"/></Relationships>"#
        )
    };
    let sheets = format!(r#"<sheets><sheet name="{sheet}" sheetId="1" r:id="rId1"/></sheets>"#);
    let parts = [
        (
            "[Content_Types].xml",
            format!(r#"<Types xmlns="{SCHEMAS}/package/2006/content-types"/>"#),
        ),
        ("_rels/.rels", relation("officeDocument", "xl/workbook.xml")),
        (
            "xl/workbook.xml",
            format!(r#"<workbook xmlns="{main}" xmlns:r="{relations}">{sheets}</workbook>"#),
        ),
        (
            "xl/_rels/workbook.xml.rels",
            relation("worksheet", "worksheets/sheet1.xml"),
        ),
        (
            "xl/worksheets/sheet1.xml",
            format!(r#"<worksheet xmlns="{main}"><sheetData>{data}</sheetData></worksheet>"#),
        ),
    ];
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    for (name, xml) in parts {
        archive.start_file(name, options).expect("a part starts");
        archive.write_all(xml.as_bytes()).expect("memory can be written");
    }
    archive.finish().expect("the archive ends").into_inner()
}
