//! Tests that archives pass through unchanged, up to the size limit.

use futures::TryStreamExt as _;
use futures::stream;
use http::HeaderValue;

use super::*;

/// A body of these chunks, whose length is not said beforehand.
fn body(chunks: &'static [&'static [u8]]) -> Body {
    Body::from_stream(stream::iter(chunks.iter().copied().map(Ok::<_, io::Error>)))
}

#[tokio::test]
async fn a_body_is_accepted_up_to_the_limit() {
    let read = async |chunks: &'static [&'static [u8]], bytes_max: usize| {
        limit_size(body(chunks), bytes_max).try_concat().await
    };
    assert_eq!(read(&[b"ant", b"hill"], 7).await.expect("it fits"), b"anthill");
    let refused = read(&[b"ant", b"hill"], 6).await.expect_err("it is too long");
    let problem = refused.downcast::<UserError>().expect("it is told for people");
    assert_eq!(problem.code, &codes::FILE_TOO_LARGE);
}

#[test]
fn an_excessive_content_length_is_rejected_early() {
    let check = |length: &'static str, is_taken| {
        let headers = HeaderMap::from_iter([(CONTENT_LENGTH, HeaderValue::from_static(length))]);
        assert_eq!(
            check_length(&headers, ARCHIVE_BYTES_MAX).is_ok(),
            is_taken,
            "{length}"
        );
    };
    check("1073741824", true);
    check("1073741825", false);
    assert_eq!(check_length(&HeaderMap::new(), 0), Ok(()), "it comes in chunks");
}
