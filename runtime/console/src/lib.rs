//! The web console: server-rendered pages, and a small script that keeps them current.
//!
//! The console is an in-process client of the HTTP API. It sends every request with the credential of the person who
//! signed in, so it has no permissions or tenant rules of its own. Templates escape every value, and the content
//! security policy allows no inline script or style.
//!
//! It may depend on `api`, `contracts` and `text`, and has no access to stores or actors.
#![expect(
    clippy::needless_pass_by_value,
    reason = "templates take the markup that they wrap"
)]

mod actions;
mod api;
mod assets;
mod corrections;
mod layout;
mod live;
mod markdown;
mod oidc;
mod pages;
mod routes;
mod sessions;
mod sign_in;
mod site;
mod upload;
mod visit;
mod widgets;

pub use site::{Console, ConsoleSettings, SignInProvider, base_path};
pub use upload::archive;
