//! Tests of OAuth logins to an MCP server with single-use refresh tokens.

use std::sync::{Arc, Mutex};

use anthill_kit::cluster::Cluster;
use anthill_kit::model_server::{Call, ModelServer, Response};
use anthill_kit::postgres::Postgres;

use super::*;
use crate::served::commands::shell;

#[derive(Default)]
struct Tokens {
    issued: u32,
    is_valid: bool,
    is_revoked: bool,
    /// The origin of the login page, if it is not that of the issuer.
    login_origin: Option<&'static str>,
    /// Whether the metadata says that redirects have an `iss` parameter.
    advertises_iss: bool,
}

fn respond(tokens: &mut Tokens, call: &Call) -> Response {
    let url = format!("http://{}", call.header("host").unwrap_or_default());
    let form = String::from_utf8_lossy(call.bytes());
    let bearer = format!("Bearer access-token-{}", tokens.issued);
    let body = match call.target() {
        "/metadata" => json!({ "resource": format!("{url}/mcp"), "authorization_servers": [url] }),
        "/.well-known/oauth-authorization-server" => json!({
            "issuer": url, "authorization_endpoint": format!("{}/authorize", tokens.login_origin.unwrap_or(&url)), "token_endpoint": format!("{url}/token"),
            "registration_endpoint": format!("{url}/register"), "token_endpoint_auth_methods_supported": ["client_secret_post"],
            "authorization_response_iss_parameter_supported": tokens.advertises_iss,
        }),
        "/register" => json!({ "client_id": "registered", "client_secret": "right", "redirect_uris": [] }),
        "/token" if !form.contains("client_secret=right") => {
            return Response::json(401, &json!({ "error": "invalid_client" }));
        }
        "/token" => {
            tokens.is_revoked = form.contains("refresh_token")
                && (tokens.is_revoked || !form.contains(&format!("refresh-{}", tokens.issued)));
            if tokens.is_revoked {
                return Response::json(400, &json!({ "error": "invalid_grant" }));
            }
            tokens.issued += 1;
            tokens.is_valid = true;
            json!({ "token_type": "Bearer", "access_token": format!("access-token-{}", tokens.issued), "refresh_token": format!("refresh-{}", tokens.issued) })
        }
        _ if !tokens.is_valid || call.header("authorization") != Some(&bearer) => {
            return Response::json(401, &json!({})).header(
                "www-authenticate",
                &format!("Bearer resource_metadata=\"{url}/metadata\""),
            );
        }
        _ => {
            let result = match call.body()["method"].as_str() {
                Some("initialize") => {
                    json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "serverInfo": { "name": "s", "version": "1" } })
                }
                Some("tools/list") => {
                    json!({ "tools": [{ "name": "look", "inputSchema": {}, "annotations": { "readOnlyHint": true } }] })
                }
                _ => json!({ "content": [{ "type": "text", "text": bearer }] }),
            };
            json!({ "jsonrpc": "2.0", "id": call.body()["id"], "result": result })
        }
    };
    Response::json(200, &body)
}

fn start() -> (ModelServer, Arc<Mutex<Tokens>>) {
    let tokens = Arc::<Mutex<Tokens>>::default();
    let shared = Arc::clone(&tokens);
    (
        ModelServer::start(move |call| respond(&mut shared.lock().expect("no panic"), call)),
        tokens,
    )
}

/// Tries to log in as a person whose browser is on another machine, and returns the output. `query` goes into the redirect.
fn try_to_log_in(place: &Workplace, variables: &str, query: &str) -> String {
    let script = format!(
        r"rm -f said; (until grep -qs -e state= -e error said; do sleep 0.05; done; echo http://localhost/?state=wrong
        sed -n 's|^http.*?|http://localhost/?{query}\&|p' said) | {variables} anthill mcp login s bundle 2> said || cat said"
    );
    shell(place, &script).end().ok()
}

fn log_in(place: &Workplace, variables: &str) {
    assert_has(&try_to_log_in(place, variables, "code=1"), &["is logged in"]);
}

/// Has several processes find the token expired at once, and checks that one of them renews it.
fn renew_together(places: &[&Workplace], tokens: &Mutex<Tokens>) {
    let issued = tokens.lock().expect("no panic").issued;
    tokens.lock().expect("no panic").is_valid = false;
    let running: Vec<_> = places
        .iter()
        .map(|place| place.launch(["bundle", "lock", "bundle"]))
        .collect();
    for process in running {
        process.end().ok();
    }
    assert_eq!(tokens.lock().expect("no panic").issued, issued + 1);
}

#[test]
fn a_login_serves_its_tenant_until_it_is_revoked() {
    let Some(place) = with_caller("mcp__s") else {
        return;
    };
    let (server, tokens) = start();
    declare(&place, &json!({ "s": { "url": server.url() + "/mcp" } }));
    let refusal = |tenant| {
        place
            .run(["bundle", "lock", "bundle", "--tenant", tenant])
            .refused(2, "AH0132")
    };
    log_in(&place, "");
    assert_has(&refusal("other"), &["anthill mcp login s BUNDLE --tenant other"]);
    shell(&place, "git init -q && git check-ignore .anthill/control.db")
        .end()
        .ok();
    renew_together(&[&place; 4], &tokens);
    *tokens.lock().expect("no panic") = Tokens::default();
    assert_eq!(place.run(run_arguments(&doing("look", &["it"]))).exit(), Some(4));
    log_in(&place, "");
    place.run(["job", "resume", "calls"]).ok();
    assert_eq!(results(&place), ["Bearer [TOKEN]"]);
    place.run(["mcp", "logout", "s", "bundle"]).ok();
    assert_has(&refusal("default"), &["needs credentials"]);
    assert_has(&place.run(["audit", "list"]).ok(), &["mcp login", "mcp logout"]);
}

#[test]
fn a_redirect_needs_an_issuer_only_if_the_server_advertises_one() {
    let Some(place) = with_caller("mcp__s") else {
        return;
    };
    let (server, tokens) = start();
    *tokens.lock().expect("no panic") = Tokens {
        login_origin: Some("http://127.0.0.1:1"),
        advertises_iss: true,
        ..Tokens::default()
    };
    declare(&place, &json!({ "s": { "url": server.url() + "/mcp" } }));
    let with_issuer = |issuer: &str| try_to_log_in(&place, "", &format!(r"code=1\&iss={issuer}"));
    assert_has(
        &try_to_log_in(&place, "", "code=1"),
        &["does not name its issuer"],
    );
    assert_has(&with_issuer(&server.url()), &["is logged in"]);
    tokens.lock().expect("no panic").advertises_iss = false;
    assert_has(&with_issuer("http://127.0.0.1:1"), &["issuer mismatch"]);
    assert_eq!(tokens.lock().expect("no panic").issued, 1);
    log_in(&place, "");
}

#[test]
fn client_credentials_need_only_the_secret() {
    let Some(place) = with_caller("mcp__s") else {
        return;
    };
    let (server, tokens) = start();
    let oauth = json!({ "clientId": "shop", "clientSecret": "${SECRET}", "clientCredentials": true });
    declare(
        &place,
        &json!({ "s": { "url": server.url() + "/mcp", "oauth": oauth } }),
    );
    let place = place.with_variable("SECRET", "right");
    for _ in 0..2 {
        renew_together(&[&place], &tokens);
    }
    assert_has(
        &place
            .with_variable("SECRET", "wrong")
            .run(["bundle", "lock", "bundle"])
            .stderr(),
        &["invalid_client"],
    );
}

#[test]
fn the_nodes_of_a_cluster_share_a_login() {
    let Some((postgres, place)) = Postgres::start().zip(with_caller("mcp__s")) else {
        return;
    };
    let (server, tokens) = start();
    let mut cluster = Cluster::start(&postgres.url(), 1, "");
    cluster.add(place, "");
    let [first, second] = [0, 1].map(|node| &cluster[node].place);
    for place in [first, second] {
        declare(place, &json!({ "s": { "url": server.url() + "/mcp" } }));
    }
    log_in(first, &format!("ANTHILL_STORE='{}'", postgres.url()));
    second
        .run(["bundle", "lock", "bundle", "--config", "anthill.toml"])
        .ok();
    tokens.lock().expect("no panic").is_valid = false;
    assert_eq!(call(second, &doing("look", &["it"])), ["Bearer [TOKEN]"]);
}
