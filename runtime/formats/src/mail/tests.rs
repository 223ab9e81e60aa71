//! Tests of messages and mailboxes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::office::tests::workbooks::{grid, xlsx};
use crate::pdf::tests::{pdf, placed};
use crate::text::tests::read;

fn body(headers: &str, content: &[u8]) -> Result<String> {
    read(
        "a.eml",
        &[b"MIME-Version: 1.0\r\n", headers.as_bytes(), b"\r\n\r\n", content].concat(),
    )
}

fn multipart(subtype: &str, parts: &[&str]) -> String {
    let parts = parts.join(&format!("\n--{subtype}\n"));
    format!("Content-Type: multipart/{subtype}; boundary={subtype}\n\n--{subtype}\n{parts}\n--{subtype}--\n")
}

fn attachment(name: &str, bytes: &[u8]) -> String {
    let content = STANDARD.encode(bytes);
    format!(
        "Content-Disposition: attachment; filename={name}\nContent-Transfer-Encoding: base64\n\n{content}"
    )
}

#[test]
fn transfer_encodings_and_charsets_are_decoded() {
    let cases: [(&str, &str, &[u8], &str); 14] = [
        (
            "utf-8",
            "Quoted-Printable",
            b"a =E2=\r\n=82=ac fee, x=y",
            "a € fee, x=y",
        ),
        (
            "utf-8",
            "base64",
            b"R3LDvA==\r\nw59l\r\n-- \r\nlist footer",
            "Grüße",
        ),
        ("utf-16", "base64", b"//5IAGkA", "Hi"),
        ("utf-8", "x-uuencode", b"begin 644 a\n#0V%T\n`\nend\n", "Cat"),
        ("ISO-8859-1", "8bit", b"\x80 5 caf\xE9", "€ 5 café"),
        ("iso-8859-1", "8bit", "café".as_bytes(), "café"),
        (
            "utf-8",
            "8bit",
            b"Viele Gr\xFC\xDFe aus M\xFCnchen",
            "Viele Grüße aus München",
        ),
        (
            "us-ascii",
            "8bit",
            b"\xCF\xF0\xE8\xE2\xE5\xF2, \xEA\xE0\xEA \xE4\xE5\xEB\xE0",
            "Привет, как дела",
        ),
        ("koi8-r", "8bit", b"\xC4\xC1", "да"),
        ("cp932", "8bit", b"\x93\xFA\x96\x7B", "日本"),
        ("iso-2022-jp", "7bit", b"\x1B$BF|K\\\x1B(B", "日本"),
        ("iso-2022-kr", "7bit", b"\x1B$)C\x0EGQ\x0F!", "한!"),
        ("hz-gb-2312", "7bit", b"~{VP~}!", "中!"),
        ("utf-7", "7bit", b"+IKw-5", "€5"),
    ];
    for (charset, encoding, content, expected) in cases {
        let headers =
            format!("Content-Type: text/plain; charset={charset}\r\nContent-Transfer-Encoding: {encoding}");
        assert_eq!(
            body(&headers, content),
            Ok(format!("<body>{expected}")),
            "{charset}"
        );
    }
}

#[test]
fn headers_are_decoded() {
    let message =
        b"From: =?iso-8859-1?q?Zo=EB?= <zoe@example.org>\nSubject: Caf\xE9 ferm\xE9\nX-Spam: no\n\nHello";
    let expected = "<headers># Café fermé\n\nFrom: Zoë <zoe@example.org>\nSubject: Café fermé\n\n<body>Hello";
    assert_eq!(read("a.eml", message).as_deref(), Ok(expected));
}

#[test]
fn flowed_and_quoted_lines_are_joined() {
    let text = body(
        "Content-Type: text/plain; format=flowed; delsp=yes",
        b"> It is  \r\n> long.\r\nAgre \r\ned.\r\n",
    );
    assert_eq!(text.as_deref(), Ok("<body>> It is long.\n\nAgreed."));
}

#[test]
fn one_alternative_is_read() {
    let choose = |plain: &str, html: &str| {
        let parts = [format!("\n{plain}"), format!("Content-Type: text/html\n\n{html}")];
        read(
            "a.eml",
            multipart("alternative", &[&parts[0], &parts[1]]).as_bytes(),
        )
        .expect("a message")
    };
    assert_eq!(
        choose("Rent is *due*.", "Rent is <b>due</b>."),
        "<body>Rent is *due*."
    );
    assert_eq!(
        choose("See HTML.", "Rent is due on Monday."),
        "<body>Rent is due on Monday."
    );
    let table = "<table><tr><td>Room<td>Fee<tr><td>Hall<td>9</table>";
    assert_eq!(
        choose("Room      Fee\nHall      9", table),
        "<body>| Room | Fee |\n| Hall | 9 |"
    );
}

#[test]
fn html_yields_data_tables_but_not_layout_tables() {
    let html = b"<meta charset=koi8-r><title>T</title><style>p{}</style><table><tr><td><h2>Fees</h2>\xC4\xC1 &amp;\nmore\
        <tr><td><table><tr><th>Room<th>Fee<tr><td rowspan=2>Hall<td>9<tr><td>12</table><td>Aside</table>";
    let expected = "<body>## Fees\n\nда & more\n\n| Room | Fee |\n| Hall | 9 |\n| Hall | 12 |\n\nAside";
    assert_eq!(body("Content-Type: text/html", html).as_deref(), Ok(expected));
}

#[test]
fn html_keeps_superscripts_and_struck_text_apart() {
    let text = body("Content-Type: text/html", b"10<sup>-3</sup> in <s>30</s>60 days");
    assert_eq!(text.as_deref(), Ok("<body>10⁻³ in ~~30~~60 days"));
}

#[test]
fn a_saved_web_page_is_read_without_its_resources() {
    let parts = [
        "Content-Type: text/html\n\n<p>Page",
        "Content-Type: text/css\n\np{}",
        "Content-Type: image/png\n\nx",
    ];
    assert_eq!(
        read("a.mhtml", multipart("related", &parts).as_bytes()).as_deref(),
        Ok("<body>Page")
    );
}

#[test]
fn attachments_and_forwarded_messages_are_located() {
    let parts = [
        "\nRoom | Fee\n--- | ---\nHall | 9",
        &attachment("terms.pdf", &pdf(&["", &placed(&[(70, 700, "Ten days.")])])),
        &attachment("fees.xlsx", &xlsx([&grid("Room,Fee\nHall,9"), "<sheetData/>"])),
        &attachment("list.csv", b"Name;Fee\nAda;1,5\n"),
        &attachment("cut.docx", b"PK\x03\x04"),
        "Content-Type: message/rfc822\n\nSubject: Old\nContent-Transfer-Encoding: base64\n\nSGk=",
    ];
    let expected = "<body>| Room | Fee |\n| Hall | 9 |\n\n<terms.pdf, page 2>Ten days.\n\n<fees.xlsx, sheet One># One\n\n\
        <fees.xlsx, sheet One, row 1>| Room | Fee |\n<fees.xlsx, sheet One, row 2>| Hall | 9 |\n\n\
        <list.csv>| Name | Fee |\n| Ada | 1,5 |\n\n\
        <cut.docx>[Attachment cut.docx was not read: damaged or unsupported; export it again.]\n\n\
        <forwarded message, headers># Old\n\nSubject: Old\n\n<forwarded message, body>Hi";
    assert_eq!(
        read("a.eml", multipart("mixed", &parts).as_bytes()).as_deref(),
        Ok(expected)
    );
}

#[test]
fn nesting_is_limited() {
    let nested = |levels: usize| {
        let message = "Content-Type: message/rfc822\n\n".repeat(levels - 1) + "Subject: Core\n\nText";
        read("a.eml", message.as_bytes()).expect("a message")
    };
    assert!(nested(MESSAGE_DEPTH_MAX).ends_with("Text"));
    assert!(nested(MESSAGE_DEPTH_MAX + 1).contains("[The forwarded message was not read"));
    let deepest = "Content-Type: message/rfc822\n\n".repeat(PARSER_DEPTH_MAX) + "\nText";
    assert_eq!(read("a.eml", deepest.as_bytes()), Err(SkipReason::Damaged));
}

#[test]
fn multiparts_nest_31_deep() {
    let nested = |levels: usize| {
        let wrap = |inner: String, level: usize| multipart(&format!("x-{level}-mixed"), &[&inner]);
        let message = (0..levels).fold("\nText".to_owned(), wrap);
        read("a.eml", message.as_bytes())
    };
    assert_eq!(nested(31).as_deref(), Ok("<body>Text"));
    assert_eq!(nested(32), Err(SkipReason::Damaged));
}

#[test]
fn many_parts_and_long_headers_are_read_whole() {
    let part = "A: 1\nB: 2\nC: 3\nD: 4\nE: 5\nF: 6\nTo: a@b, c@d, e@f, g@h, i@j, k@l, m@n, o@p\n\nText";
    let many = read("a.eml", multipart("mixed", &vec![part; 20_000]).as_bytes());
    assert_eq!(many.expect("a message").matches("Text").count(), 20_000);
    let headers = format!(
        "X-Padding: {}\r\nContent-Transfer-Encoding: base64",
        "x".repeat(1 << 20)
    );
    assert_eq!(body(&headers, b"VGV4dA==").as_deref(), Ok("<body>Text"));
}

#[test]
fn a_message_that_the_parser_abandons_is_not_read_in_part() {
    // The parser compares each line of dashes with every open boundary.
    let level = "Content-Type: message/rfc822\n\nContent-Type: multipart/mixed; boundary=inner\n\n--inner\n";
    let with_dashes = |lines: usize| {
        let forwarded = format!("{}\n{}", level.repeat(500), "--x\n".repeat(lines));
        read(
            "a.eml",
            multipart("mixed", &[&forwarded, "\nLast part"]).as_bytes(),
        )
    };
    assert!(with_dashes(1).expect("a message").ends_with("Last part"));
    assert_eq!(with_dashes(50_000), Err(SkipReason::Damaged));
}

#[test]
fn a_multipart_without_parts_keeps_its_text() {
    let text = body(
        "Content-Type: multipart/mixed; boundary=b",
        b"Pay by Friday.\r\n--b--\r\n",
    );
    assert!(text.expect("a message").contains("Pay by Friday."));
}

#[test]
fn an_empty_subject_is_left_out() {
    assert_eq!(body("Subject:", b"Text").as_deref(), Ok("<body>Text"));
    let hidden = body("To: undisclosed-recipients:;", b"Text");
    assert!(hidden.expect("a message").contains("To:"));
}

#[test]
fn a_mailbox_names_its_messages() {
    let mailbox = "From a Mon Jan  5 10:00:00 2026\nSubject: One\n\n>From now on\nFrom here\nto there\n\n\
        From b Mon Jan  5 11:00:00 2026\nSubject: Two\n\n-----BEGIN PGP MESSAGE-----\n";
    let expected = "<message 1, headers># One\n\nSubject: One\n\n<message 1, body>From now on\nFrom here\nto there\n\n\
        <message 2>[Message 2 was not read: encrypted; save a copy without a password.]";
    assert_eq!(read("a.mbox", mailbox.as_bytes()).as_deref(), Ok(expected));
}

#[test]
fn encrypted_mail_is_named_and_signed_mail_is_read() {
    let pgp = multipart(
        "encrypted",
        &["Content-Type: application/pgp-encrypted\n\nVersion: 1"],
    );
    assert_eq!(read("a.eml", pgp.as_bytes()), Err(SkipReason::Encrypted));
    let detached = multipart(
        "signed",
        &["\nHi", "Content-Type: application/pgp-signature\n\nxyz"],
    );
    assert_eq!(read("a.eml", detached.as_bytes()).as_deref(), Ok("<body>Hi"));
    let content_type = |number: u8| {
        [
            b"\x30\x80\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x07".as_slice(),
            &[number],
        ]
        .concat()
    };
    let smime = |bytes: &[u8]| {
        let headers = "Content-Type: application/pkcs7-mime\r\nContent-Transfer-Encoding: base64";
        body(headers, STANDARD.encode(bytes).as_bytes())
    };
    assert_eq!(
        smime(&[content_type(3), content_type(1)].concat()),
        Err(SkipReason::Encrypted)
    );
    let signed = [
        content_type(2),
        content_type(1),
        b"\xA0\x80\x24\x80\x04\x07X: y\n\nH\x04\x01i\0\0".to_vec(),
    ];
    assert_eq!(smime(&signed.concat()).as_deref(), Ok("<body>Hi"));
}
