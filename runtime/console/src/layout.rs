//! The layout that all pages share.

use axum::response::Html as HtmlResponse;
use maud::{DOCTYPE, Html, html};

use crate::assets;
use crate::site::SiteContext;
use crate::visit::Visit;

/// Paths and names of the sections.
const SECTIONS: [(&str, &str); 8] = [
    ("", "Needs me"),
    ("jobs", "Jobs"),
    ("tree", "Tree"),
    ("conversations", "Chats"),
    ("knowledge", "Knowledge"),
    ("rollouts", "Rollouts"),
    ("spending", "Spending"),
    ("fleet", "Fleet"),
];

pub(crate) struct PageContent {
    pub(crate) title: String,
    pub(crate) content: Html,
    /// Whether the page updates while it is open. Confirmation pages do not.
    pub(crate) is_live: bool,
}

impl PageContent {
    pub(crate) fn live(title: impl Into<String>, content: Html) -> Self {
        Self {
            title: title.into(),
            content,
            is_live: true,
        }
    }

    pub(crate) fn non_live(title: impl Into<String>, content: Html) -> Self {
        Self {
            is_live: false,
            ..Self::live(title, content)
        }
    }
}

fn document(site: &SiteContext, title: &str, body: &Html) -> HtmlResponse<String> {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · anthill" }
                base href=(site.root());
                link rel="icon" href=(assets::link("icon.svg"));
                link rel="stylesheet" href=(assets::link("console.css"));
                script type="module" src=(assets::link("console.js")) {}
            }
            body { (body) div #notice role="status" {} }
        }
    };
    HtmlResponse(page.into_string())
}

fn brand() -> Html {
    html! { a.brand href="./" { img src=(assets::link("icon.svg")) alt="" width="24" height="24"; "anthill" } }
}

pub(crate) fn signed_out_page(site: &SiteContext, title: &str, content: &Html) -> HtmlResponse<String> {
    document(
        site,
        title,
        &html! { main.narrow { (brand()) div.card { (content) } } },
    )
}

pub(crate) fn page(site: &SiteContext, visit: &Visit, view: &PageContent) -> HtmlResponse<String> {
    let me = &visit.me;
    let section = visit.path.split('/').next().unwrap_or_default();
    let body = html! {
        a.skip href={ "./" (visit.link_with_query(&visit.path, &[])) "#main" } { "Skip to content" }
        header.top {
            (brand())
            nav aria-label="Sections" {
                @for (path, name) in SECTIONS {
                    a href=(visit.link(if path.is_empty() { "./" } else { path }, &[])) aria-current=[(path == section).then_some("page")] { (name) }
                }
            }
            @if view.is_live { span #live role="status" {} }
            details.account {
                summary { "Account" }
                div.card {
                    strong { (me.name) }
                    p.muted {
                        (me.role.as_str()) @if me.approver { ", approver" } " · "
                        @match &me.tenant { Some(tenant) => { "tenant " (tenant) }, None => "all tenants" }
                    }
                    (visit.form("sign-out", html! { button { "Sign out" } }))
                }
            }
        }
        main #main tabindex="-1" { (view.content) }
    };
    document(site, &view.title, &body)
}
