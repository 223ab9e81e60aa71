//! Tests of the size limits on response and error bodies.

use anthill_contracts::ports::clock::SystemClock;

use super::*;

fn exchange() -> HttpTransport {
    let variables: KeyResolver = Arc::new(|_| None);
    let config = &ProviderConfig::new(ProviderKind::Openai);
    let credentials = Credentials::new("test", config, None, &variables).expect("no key is needed");
    let parts = HttpTransportParts {
        name: "test",
        config,
        url: &Url::parse("http://127.0.0.1:9/").expect("a URL"),
        accept: "application/json",
        credentials: Arc::new(credentials),
        clock: Arc::new(SystemClock::new()),
        variables: &variables,
    };
    HttpTransport::new(parts).expect("the configuration is good")
}

#[test]
fn an_oversized_response_is_rejected() {
    assert_eq!(check_length(RESPONSE_BYTES_MAX), Ok(()));
    let refused = check_length(RESPONSE_BYTES_MAX + 1).expect_err("one byte too many");
    assert!(refused.to_string().contains("the response exceeds"), "{refused}");
}

#[tokio::test]
async fn an_oversized_error_body_is_truncated() {
    let exchange = exchange();
    let longest = "x".repeat(ERROR_BYTES_MAX);
    for body in [longest.clone(), format!("{longest}y")] {
        let response = Response::from(http::Response::new(body));
        assert_eq!(exchange.read_error_body(response).await, longest);
    }
}
