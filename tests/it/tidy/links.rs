//! Checks that links and anchors in the READMEs and the manual resolve.

use std::fs;

use super::workspace::{prose_sources, root};
use super::{Flaw, Source, demand_none, told};

/// The target of each link within the repository, with its line.
fn targets(page: &Source) -> Vec<(usize, String)> {
    let of_line = |(number, line): (usize, &str)| -> Vec<(usize, String)> {
        let ends = line.split("](").skip(1);
        let links = ends.filter_map(|rest| rest.split_once(')').map(|(link, _)| link));
        let local = links.filter(|link| !link.contains("://"));
        local.map(|link| (number, link.to_owned())).collect()
    };
    (1..).zip(page.text.lines()).flat_map(of_line).collect()
}

/// Whether a heading of the page has this anchor, as GitHub derives it. Comments in code blocks are not headings.
fn has_anchor(text: &str, anchor: &str) -> bool {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).any(|line| {
        let mut slug = line
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        slug.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
        slug == anchor
    })
}

/// `read` returns the text at a path: empty for a directory, `None` if there is nothing.
fn dead_links(page: &Source, read: impl Fn(&str) -> Option<String>) -> Vec<Flaw> {
    let folder = page.path.rsplit_once('/').map_or(".", |(folder, _)| folder);
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let text = match file {
            "" => Some(page.text.clone()),
            _ => read(&format!("{folder}/{file}")),
        };
        text.is_some_and(|text| anchor.is_empty() || has_anchor(&text, anchor))
    };
    let dead = targets(page).into_iter().filter(|(_, link)| !resolves(link));
    dead.map(|(line, link)| Flaw::at(page, line, format!("`{link}` does not exist")))
        .collect()
}

#[test]
fn every_link_resolves() {
    let pages: Vec<Source> = prose_sources()
        .into_iter()
        .filter(|source| source.path.ends_with("README.md") || source.path.starts_with("docs/"))
        .collect();
    let links: usize = pages.iter().map(|page| targets(page).len()).sum();
    assert!(links > 50, "the links are found: {links}");
    let read = |path: &str| {
        let path = root().join(path);
        path.exists()
            .then(|| fs::read_to_string(&path).unwrap_or_default())
    };
    demand_none(
        pages.iter().flat_map(|page| dead_links(page, read)),
        "name what there is now",
    );
}

#[test]
fn a_dead_link_is_found() {
    let page = Source::new(
        "a/README.md",
        "[one](one.md#the-top), [two](two.rs)\n[three](https://a.b/three.rs) [four](#four) [five](one.md#five)\n# Four\n",
    );
    let read = |path: &str| (path == "a/one.md").then(|| "## The `top`\n```sh\n# five\n```\n".to_owned());
    assert_eq!(
        told(dead_links(&page, read)),
        [
            "a/README.md:1: `two.rs` does not exist",
            "a/README.md:2: `one.md#five` does not exist"
        ]
    );
}
