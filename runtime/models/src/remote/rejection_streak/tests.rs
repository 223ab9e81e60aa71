//! Tests of detecting rejections that apply to all requests rather than to one.

use super::RejectionTracker;

/// Whether the last of these refusals is said to concern every request; `-` is an answer.
fn concerns_all(refusals: &[(&str, &str)]) -> bool {
    let alike = RejectionTracker::default();
    refusals.iter().fold(false, |_, (body, words)| {
        if *body == "-" {
            alike.record_success();
            return false;
        }
        alike.record_rejection(body, words)
    })
}

#[test]
fn consecutive_identical_rejections_concern_all_requests() {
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
fn an_earlier_success_raises_the_rejection_threshold() {
    let closed = "HTTP 400: an invalid character";
    let bodies: Vec<String> = (0..12).map(|number| format!("document {number}")).collect();
    let mut refusals = vec![("-", "")];
    refusals.extend(bodies.iter().map(|body| (body.as_str(), closed)));
    assert!(!concerns_all(&refusals[..12]));
    assert!(concerns_all(&refusals));
}

#[test]
fn retries_successes_and_other_errors_form_no_streak() {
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
