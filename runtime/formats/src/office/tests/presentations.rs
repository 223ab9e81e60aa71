//! Tests of presentations.

use super::{package, read, relationships};

fn shape(placeholder: &str, text: &str) -> String {
    format!(
        r#"<p:sp><p:nvSpPr><p:nvPr><p:ph type="{placeholder}"/></p:nvPr></p:nvSpPr>
        <p:txBody><a:p><a:r><a:t>{text}</a:t></a:r></a:p></p:txBody></p:sp>"#
    )
}

#[test]
fn slides_are_read_in_presentation_order() {
    let cell = |merge: &str, text: &str| {
        format!("<a:tc {merge}><a:txBody><a:p><a:r><a:t>{text}</a:t></a:r></a:p></a:txBody></a:tc>")
    };
    let rows = [
        cell("", "Team") + &cell("", "Goal"),
        cell("", "North") + &cell("", "12"),
        cell(r#"vMerge="1""#, "") + &cell("", "14"),
    ];
    let opening = [
        shape(
            "body",
            r#"Sales grew by 10</a:t></a:r><a:r><a:rPr baseline="30000"/><a:t>3</a:t></a:r><a:r><a:rPr strike="sngStrike"/><a:t>4"#,
        ),
        shape("sldNum", "1"),
        shape("title", "Review"),
    ];
    let slides = [
        ("slide", "slides/a.xml"),
        ("slide", "slides/b.xml"),
        ("slide", "slides/gone.xml"),
    ];
    let bytes = package(&[
        (
            "ppt/presentation.xml",
            r#"<p:presentation><p:sldIdLst><p:sldId id="7" r:id="r1"/><p:sldId id="8" r:id="r2"/>
            <p:sldId id="9" r:id="r0"/></p:sldIdLst></p:presentation>"#,
        ),
        ("ppt/_rels/presentation.xml.rels", &relationships(&slides)),
        (
            "ppt/slides/a.xml",
            &format!(
                "<p:sld><a:tbl><a:tr>{}</a:tr></a:tbl></p:sld>",
                rows.join("</a:tr><a:tr>")
            ),
        ),
        (
            "ppt/slides/b.xml",
            &format!("<p:sld><p:grpSp>{}</p:grpSp></p:sld>", opening.concat()),
        ),
        (
            "ppt/slides/_rels/b.xml.rels",
            &relationships(&[("notesSlide", "../n.xml"), ("diagramData", "../d.xml")]),
        ),
        (
            "ppt/n.xml",
            &format!("<p:notes>{}</p:notes>", shape("body", "Thank the team.")),
        ),
        (
            "ppt/d.xml",
            "<dgm:dataModel><dgm:t><a:p><a:r><a:t>Plan</a:t></a:r></a:p></dgm:t></dgm:dataModel>",
        ),
    ]);
    let expected = "<slide 1># Review\n\nSales grew by 10³~~4~~\n\nPlan\n\nThank the team.\n\n\
        <slide 2>[Slide 2 was not read: damaged or unsupported; export it again.]\n\n\
        <slide 3>| Team | Goal |\n| North | 12 |\n| North | 14 |";
    assert_eq!(read("deck", &bytes).as_deref(), Ok(expected));
}
