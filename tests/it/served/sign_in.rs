//! Tests of console sign-in with identity providers that serve groups only at `userinfo`, or accept the client secret
//! only in the form body.

use anthill_kit::cli::Workplace;
use anthill_kit::http::Reply;
use anthill_kit::model_server::{Call, ModelServer, Response};
use anthill_kit::served::Served;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

fn field<'a>(form: &'a str, name: &str) -> &'a str {
    let mut pairs = form.split(['?', '&']).filter_map(|pair| pair.split_once('='));
    pairs.find(|(own, _)| *own == name).map_or("", |(_, value)| value)
}

/// A provider that offers these methods, but accepts a secret only in the form. A code is `SUBJECT.NONCE`, and `userinfo` always
/// describes `alice`.
fn provider(call: &Call, methods: &Value) -> Response {
    let url = format!("http://{}", call.header("host").expect("a host"));
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a seed");
    let form = String::from_utf8_lossy(call.bytes());
    let body = match call.target() {
        "/keys" => {
            json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key()) }] })
        }
        "/token" if field(&form, "client_secret") != "hush%2B1" => {
            return Response::json(401, &json!({ "error": "invalid_client" }));
        }
        "/token" => {
            let Some((subject, nonce)) = field(&form, "code").split_once('.') else {
                let text = "AADSTS70008: The code of hush+1 has expired.\r\nTrace ID: 7";
                return Response::json(
                    400,
                    &json!({ "error": "invalid_grant", "error_description": text }),
                );
            };
            let claims = json!({ "iss": url, "aud": "console", "sub": subject, "nonce": nonce, "exp": 4_000_000_000_u64 });
            let parts =
                [json!({ "alg": "EdDSA" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
            let message = parts.join(".");
            let signature = URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes()));
            json!({ "id_token": format!("{message}.{signature}"), "access_token": "opaque" })
        }
        "/userinfo" if call.header("authorization") == Some("Bearer opaque") => {
            json!({ "sub": "alice", "groups": ["staff"] })
        }
        "/userinfo" => return Response::json(401, &json!({ "error": "invalid_token" })),
        _ => json!({
            "issuer": url,
            "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"),
            "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/userinfo"),
            "token_endpoint_auth_methods_supported": methods,
        }),
    };
    Response::json(200, &body)
}

fn start(methods: Value) -> (ModelServer, Served) {
    let issuer = ModelServer::start(move |call| provider(call, &methods));
    let config = format!(
        "[serve.oidc.corp]\nissuer = '{}'\naudience = 'console'\nclient_id = 'console'\nclient_secret = 'env:SECRET'\n\
         authorization_params = {{ domain_hint = 'example.com' }}\ntenant = 'web'\nrole_claim = 'groups'\n\
         roles = {{ staff = 'developer' }}\n",
        issuer.url()
    );
    let served = Served::start_in(Workplace::default().with_variable("SECRET", "hush+1"), &config);
    (issuer, served)
}

fn header<'a>(reply: &'a Reply, wanted: &str) -> &'a str {
    let found = reply.headers.iter().find(|(name, _)| name == wanted);
    &found.unwrap_or_else(|| panic!("no {wanted}: {}", reply.text())).1
}

/// Opens a page with the cookie that an earlier response has set.
fn open(served: &Served, path: &str, earlier: &Reply) -> Reply {
    let cookie = header(earlier, "set-cookie").split(';').next().expect("a value");
    Reply::of(
        &served.http,
        ("GET", path),
        (&format!("Cookie: {cookie}\r\n"), ""),
    )
}

/// Starts to sign in, and returns from the provider with this query, in which `NONCE` is replaced.
fn sign_in(served: &Served, query: &str) -> Reply {
    let redirect = Reply::of(&served.http, ("GET", "/console/sign-in?provider=corp"), ("", ""));
    let page = header(&redirect, "location");
    assert_eq!(field(page, "domain_hint"), "example.com");
    let query = query.replace("NONCE", field(page, "nonce"));
    open(
        served,
        &format!("/console/callback?state={}&{query}", field(page, "state")),
        &redirect,
    )
}

#[test]
fn sign_in_supports_form_secrets_and_userinfo_groups() {
    for (methods, attempts) in [
        (json!(["client_secret_post"]), 1),
        (json!(["client_secret_post", "client_secret_basic"]), 2),
    ] {
        let (issuer, served) = start(methods);
        let session = sign_in(&served, "code=alice.NONCE");
        let page = open(&served, "/console/jobs", &session).text();
        assert!(page.contains("corp:alice"), "{}{page}", session.text());
        let count = |target: &str| {
            issuer
                .calls()
                .iter()
                .filter(|call| call.target() == target)
                .count()
        };
        assert_eq!(count("/token"), attempts);
        assert_eq!(count("/userinfo"), 1);
    }
}

#[test]
fn a_failed_sign_in_shows_the_reason() {
    let (_issuer, served) = start(json!(["client_secret_post"]));
    for (query, expected) in [
        ("code=old", "AADSTS70008"),
        ("error=access_denied&error_description=AADSTS50105", "AADSTS50105"),
        ("code=bob.NONCE", "another subject"),
    ] {
        let page = sign_in(&served, query).text();
        assert!(page.contains(expected) && !page.contains("hush"), "{page}");
    }
}
