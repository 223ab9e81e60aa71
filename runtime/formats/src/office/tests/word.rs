//! Tests of Word documents.

use super::{package, read, relationships};

const STYLES: &str = r#"<w:styles>
    <w:style w:styleId="berschrift2"><w:name w:val="heading 2"/></w:style>
    <w:style w:styleId="Clause"><w:basedOn w:val="berschrift2"/><w:pPr><w:numPr><w:numId w:val="1"/></w:numPr></w:pPr></w:style>
    <w:style w:styleId="Greek"><w:rPr><w:rFonts w:ascii="Symbol"/></w:rPr></w:style>
    <w:style w:styleId="Loop"><w:basedOn w:val="Loop"/></w:style></w:styles>"#;
const NUMBERING: &str = r#"<w:numbering><w:abstractNum w:abstractNumId="5">
    <w:lvl w:ilvl="0"><w:start w:val="4"/><w:numFmt w:val="upperRoman"/><w:lvlText w:val="%1."/></w:lvl>
    <w:lvl w:ilvl="1"><w:numFmt w:val="lowerLetter"/><w:lvlText w:val="(%2)"/></w:lvl>
    <w:lvl w:ilvl="2"><w:numFmt w:val="bullet"/><w:lvlText w:val="o"/></w:lvl>
    </w:abstractNum><w:num w:numId="1"><w:abstractNumId w:val="5"/></w:num></w:numbering>"#;

fn docx(body: &str, pages: usize) -> String {
    let related = [
        ("styles", "s.xml"),
        ("numbering", "N.xml"),
        ("footnotes", "../f.xml"),
        ("footer", "e.xml"),
    ];
    let document = format!(
        r#"<w:document xmlns:w="http://purl.oclc.org/ooxml/wordprocessingml/main"><w:body>{body}</w:body></w:document>"#
    );
    let footer = if body.contains("footerReference") {
        paragraph("", "Draft")
    } else {
        String::new()
    };
    let bytes = package(&[
        ("text/document2.xml", &document),
        ("text/_rels/document2.xml.rels", &relationships(&related)),
        ("text/s.xml", STYLES),
        ("text/n.xml", NUMBERING),
        ("text/e.xml", &format!("<w:ftr>{footer}</w:ftr>")),
        (
            "f.xml",
            &format!(
                r#"<w:footnotes><w:footnote w:id="2">{}</w:footnote></w:footnotes>"#,
                paragraph("", "Net.")
            ),
        ),
        (
            "docProps/app.xml",
            &format!("<Properties><Pages>{pages}</Pages></Properties>"),
        ),
    ]);
    read("lease.DOCM", &bytes).expect("a document")
}

fn paragraph(properties: &str, text: &str) -> String {
    format!("<w:p><w:pPr>{properties}</w:pPr><w:r><w:t>{text}</w:t></w:r></w:p>")
}

fn table(rows: &[&[(&str, &str)]]) -> String {
    let cell = |(properties, content): &(&str, &str)| {
        let content = if content.starts_with('<') {
            (*content).to_owned()
        } else {
            paragraph("", content)
        };
        format!("<w:tc><w:tcPr>{properties}</w:tcPr>{content}</w:tc>")
    };
    let rows = rows
        .iter()
        .map(|row| format!("<w:tr>{}</w:tr>", row.iter().map(cell).collect::<String>()));
    format!("<w:tbl>{}</w:tbl>", rows.collect::<Vec<_>>().concat())
}

#[test]
fn headings_and_numbers_come_from_styles() {
    let item = |level: u8| format!(r#"<w:numPr><w:ilvl w:val="{level}"/><w:numId w:val="1"/></w:numPr>"#);
    let clause = r#"<w:pStyle w:val="Clause"/>"#;
    let body = [
        paragraph(r#"<w:outlineLvl w:val="0"/>"#, "Lease"),
        paragraph(clause, "Rent"),
        paragraph(&item(1), "Monthly"),
        paragraph(&item(1), "In advance"),
        paragraph(&item(2), "By transfer"),
        paragraph(clause, "Term"),
        paragraph(&item(1), "Two years"),
        paragraph(r#"<w:pStyle w:val="Loop"/>"#, "R&amp;D &#8364;"),
    ];
    let expected = "<page 1># Lease\n\n## IV. Rent\n\n(a) Monthly\n\n(b) In advance\n\nBy transfer\n\n\
        ## V. Term\n\n(a) Two years\n\nR&D €";
    assert_eq!(docx(&body.concat(), 1), expected);
}

#[test]
fn only_visible_text_is_read_and_only_once() {
    let text_box = format!("<w:txbxContent>{}</w:txbxContent>", paragraph("", "Boxed."));
    let field = |kind: &str| format!(r#"<w:r><w:fldChar w:fldCharType="{kind}"/></w:r>"#);
    let body = format!(
        r#"<w:sdt><w:sdtContent><w:p><w:r><w:t>Rent is </w:t></w:r><w:del><w:r><w:delText>900</w:delText></w:r></w:del>
        <w:moveFrom><w:r><w:t>old</w:t></w:r></w:moveFrom><w:ins><w:r><w:t>95</w:t></w:r><w:r><w:t>0</w:t><w:tab/></w:r></w:ins>
        <w:r><w:rPr><w:vanish/></w:rPr><w:t>hidden</w:t></w:r>{}<w:r><w:instrText>REF a</w:instrText></w:r>{}
        <w:r><w:t>euros.</w:t></w:r>{}<w:r><w:footnoteReference w:id="2"/><mc:AlternateContent><mc:Choice>{text_box}</mc:Choice>
        <mc:Fallback>{text_box}</mc:Fallback></mc:AlternateContent></w:r></w:p></w:sdtContent></w:sdt>
        <w:sectPr><w:footerReference/></w:sectPr>"#,
        field("begin"),
        field("separate"),
        field("end"),
    );
    assert_eq!(
        docx(&body, 1),
        "<page 1>Rent is 950 euros.\n\nNet.\n\nBoxed.\n\n<page footer>Draft"
    );
}

#[test]
fn merged_and_nested_cells_keep_their_headers() {
    let first = r#"<w:vMerge w:val="restart"/>"#;
    let next = "<w:vMerge/>";
    let nested = table(&[&[("", "Day"), ("", "Fee")], &[("", "Sun"), ("", "9")]]);
    let body = table(&[
        &[(r#"<w:gridSpan w:val="3"/>"#, "Prices")],
        &[(first, "Room"), (r#"<w:gridSpan w:val="2"/>"#, "Rate")],
        &[(next, ""), ("", "net"), ("", "gross")],
        &[(first, "Hall"), ("", "10"), ("", "12")],
        &[(next, ""), ("", "20"), ("", &nested)],
    ]);
    let expected = "<page 1>Prices\n\n| Room | Rate net | Rate gross |\n| Hall | 10 | 12 |\n\
        | Hall | 20 | Day, Fee; Sun, 9 |\n\n| Day | Fee |\n| Sun | 9 |";
    assert_eq!(docx(&body, 1), expected);
}

#[test]
fn page_numbers_are_given_only_if_known() {
    let rendered = "<w:p><w:r><w:t>One </w:t><w:lastRenderedPageBreak/><w:t>two.</w:t></w:r></w:p>";
    assert_eq!(docx(rendered, 2), "<page 1>One <page 2>two.");
    assert_eq!(docx(rendered, 5), "<paragraph 1>One two.");
    let explicit = r#"<w:p><w:r><w:br w:type="page"/></w:r></w:p>"#;
    let short = [&paragraph("", "One."), explicit, &paragraph("", "Two.")].concat();
    assert_eq!(docx(&short, 1), "<page 1>One.\n\n<page 2>Two.");
    let spaced = "<w:p/>".repeat(60) + &paragraph("", "Far.");
    assert_eq!(docx(&spaced, 1), "<paragraph 1>Far.");
    let long = "word ".repeat(600);
    let body = short + &paragraph(r#"<w:pStyle w:val="berschrift2"/>"#, "Term") + &paragraph("", &long);
    let expected = format!(
        "<paragraph 1>One.\n\n<paragraph 2>Two.\n\n<section Term>## Term\n\n{}",
        long.trim()
    );
    assert_eq!(docx(&body, 1), expected);
}

#[test]
fn superscripts_and_struck_text_do_not_join_a_number() {
    let up = r#"<w:vertAlign w:val="superscript"/>"#;
    let struck = "<w:strike/>";
    let runs = [
        ("", "10"),
        (up, "5"),
        ("", " by the 1"),
        (up, "st"),
        ("", " in "),
        (struck, "3"),
        (struck, "0"),
        ("", "60"),
    ];
    let runs =
        runs.map(|(properties, text)| format!("<w:r><w:rPr>{properties}</w:rPr><w:t>{text}</w:t></w:r>"));
    assert_eq!(
        docx(&format!("<w:p>{}</w:p>", runs.concat()), 1),
        "<page 1>10⁵ by the 1st in ~~30~~60"
    );
}

#[test]
fn equations_symbols_and_form_fields_keep_their_meaning() {
    let part = |name: &str, text: &str| format!("<m:{name}><m:r><m:t>{text}</m:t></m:r></m:{name}>");
    for (content, expected) in [
        (format!("<m:oMath><a14:m><m:r><m:rPr/><w:rPr><w:strike/></w:rPr><m:t>3</m:t></m:r><m:r><m:t>6÷</m:t></m:r><m:f>{}{}</m:f></a14:m></m:oMath>", part("num", "1"), part("den", "2")), "~~3~~6÷ (1/2)"),
        (r#"<w:r><w:rPr><w:rFonts w:ascii="Symbol"/></w:rPr><w:t>5 m</w:t></w:r>"#.to_owned(), "5 μ"),
        (format!("<m:oMath><m:r><m:t>3</m:t></m:r><m:f>{}{}</m:f></m:oMath>", part("num", "1"), part("den", "a+2")), "3 1/(a+2)"),
        (format!("<m:oMath><m:sSup>{}{}</m:sSup><m:rad>{}</m:rad></m:oMath>", part("e", "10"), part("sup", "3"), part("e", "x")), "10^3 √(x)"),
        (r#"<w:r><w:sym w:font="Symbol" w:char="F0A3"/><w:t>5</w:t><w:sym w:font="Symbol" w:char="F06D"/><w:t>g</w:t></w:r>"#.to_owned(), "≤5μg"),
        (r#"<w:r><w:fldChar w:fldCharType="begin"><w:ffData><w:checkBox><w:checked/></w:checkBox></w:ffData></w:fldChar></w:r>"#.to_owned(), "☒"),
        (r#"<w:fldSimple w:instr='SYMBOL 109 \f "Symbol"'/>"#.to_owned(), "μ"),
        (r#"<w:r><w:fldChar w:fldCharType="begin"/><w:instrText>EQ \f(1,2)</w:instrText><w:fldChar w:fldCharType="end"/></w:r>"#.to_owned(), "[An equation field was not read: not text.]"),
        ("<w:sdt><w:sdtPr><w:showingPlcHdr/></w:sdtPr><w:sdtContent><w:r><w:t>0.00</w:t></w:r></w:sdtContent></w:sdt>".to_owned(), "[not filled in] 0.00"),
        (r#"<w:r><w:rPr><w:rStyle w:val="Greek"/></w:rPr><w:t>m</w:t></w:r>"#.to_owned(), "μ"),
        ("<w:r><w:object><o:OLEObject/></w:object></w:r>".to_owned(), "[An embedded object was not read: not text.]"),
    ] {
        let text = docx(&format!("<w:p>{content}</w:p>"), 1);
        assert!(text.ends_with(expected), "{text}");
    }
}

#[test]
fn a_first_row_of_data_is_not_a_header() {
    for (rows, has_header) in [
        ([["Rent", "950"], ["Deposit", "2,850"]], false),
        ([["Name:", "Ada"], ["Town:", "Delft"]], false),
        ([["Item", "2024"], ["Rent", "950"]], true),
        ([["Tenant", "Ada"], ["Town", "Delft"]], true),
    ] {
        let rows = rows.map(|row| {
            format!(
                "<w:tr>{}</w:tr>",
                row.map(|cell| format!("<w:tc>{}</w:tc>", paragraph("", cell)))
                    .concat()
            )
        });
        let text = docx(&format!("<w:tbl>{}</w:tbl>", rows.concat()), 1);
        assert_eq!(text.ends_with(" |"), has_header, "{text}");
        assert_eq!(text.contains("may be data"), text.contains("Tenant"), "{text}");
    }
}
