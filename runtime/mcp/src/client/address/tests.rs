//! The addresses of HTTP servers.

use super::*;

#[test]
fn urls_with_credentials_or_plain_http_hostnames_are_rejected() {
    let checked = |url| parse_endpoint(url, &NetworkRules::default()).map(String::from);
    assert_eq!(
        checked("http://localhost:3000/mcp").as_deref(),
        Ok("http://127.0.0.1:3000/mcp")
    );
    for url in [
        "https://crm.example/mcp",
        "https://crm.example:8443/",
        "http://10.0.0.7/mcp",
    ] {
        assert_eq!(checked(url).as_deref(), Ok(url));
    }
    for url in [
        "http://crm.example/mcp",
        "https://ada:secret@crm.example/",
        "file:///etc/passwd",
        "crm",
    ] {
        assert!(
            checked(url).is_err_and(|problem| !problem.contains("secret")),
            "{url}"
        );
    }
}
