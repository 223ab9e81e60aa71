//! Fuzz test: annotating a page keeps all its tags, and each of its links is one line.

use anthill_kit::mutation::mutated;

use super::{Url, annotate, format_links};

const PAGES: [&str; 2] = [
    "<base href=\"/a/\"><nav><a href=x>Home</a></nav><a href='../b?c=1#d'>Größe\n&amp; <b>price</b></a><a href=\"javascript:x\">y</a>",
    "<p><del>9</del> <S>8</S><img src=\"//127.0.0.1/i.png\" alt=\"a &lt;b&gt;\n c\"><!-- <a href=z> --><footer><img alt></footer>",
];

#[test]
fn pages() {
    let url = Url::parse("http://127.0.0.1/page").expect("a URL");
    let tags = |html: &[u8]| html.split(|byte| *byte == b'<').count();
    bolero::check!().for_each(|bytes: &[u8]| {
        for html in [bytes, mutated(&PAGES, bytes).as_bytes()] {
            assert_eq!(tags(&annotate(html)), tags(html));
            for line in format_links(html, &url, true).lines().skip(2) {
                assert!(line.starts_with("- ") && line.contains(": http"), "{line}");
            }
        }
    });
}
