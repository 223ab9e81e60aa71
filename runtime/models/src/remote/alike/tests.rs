//! Tests of detecting rejections that apply to all requests rather than to one.

use super::Alike;

/// Whether the last of these refusals is said to concern every request; `-` is an answer.
fn concerns_all(refusals: &[(&str, &str)]) -> bool {
    let alike = Alike::default();
    refusals.iter().fold(false, |_, (body, words)| {
        if *body == "-" {
            alike.answered();
            return false;
        }
        alike.refused(body, words)
    })
}

#[test]
fn the_same_words_for_several_requests_in_a_row_are_about_none_of_them() {
    let closed = "HTTP 400: closed";
    assert!(concerns_all(&[("a", closed), ("b", closed), ("c", closed)]));
    assert!(concerns_all(&[
        ("a", "HTTP 400: closed (id 17f3)"),
        ("b", "HTTP 400: closed (id 22a9)"),
        ("c", "HTTP 400: closed (id 90b1)"),
    ]));
}

/// A folder of documents that the provider refuses stopped a job whose other documents were read.
#[test]
fn a_provider_that_has_answered_may_refuse_several_documents() {
    let closed = "HTTP 400: an invalid character";
    let bodies: Vec<String> = (0..12).map(|number| format!("document {number}")).collect();
    let mut refusals = vec![("-", "")];
    refusals.extend(bodies.iter().map(|body| (body.as_str(), closed)));
    assert!(!concerns_all(&refusals[..12]));
    assert!(concerns_all(&refusals));
}

#[test]
fn one_request_an_answer_or_other_words_in_between_say_otherwise() {
    let closed = "HTTP 400: closed";
    assert!(!concerns_all(&[("a", closed), ("a", closed), ("a", closed)]));
    assert!(!concerns_all(&[
        ("a", closed),
        ("b", closed),
        ("-", ""),
        ("c", closed)
    ]));
    assert!(!concerns_all(&[
        ("a", closed),
        ("b", closed),
        ("c", "HTTP 400: no image here")
    ]));
}
