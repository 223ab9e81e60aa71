//! Tests that alert pages have their required sections. A repository-wide test checks that they match the alert rules.

use super::*;

#[test]
fn every_page_has_diagnosis_and_remedy_sections() {
    for Alert { name, page } in ALL {
        assert!(page.starts_with(&format!("# {name}: ")), "{name}");
        let parts = ["\n## What to look at\n", "\n## What to do\n"].map(|part| page.find(part));
        assert!(parts[0].is_some() && parts[0] < parts[1], "{name}");
    }
}

#[test]
fn alert_lookup_is_case_insensitive() {
    let found = find("anthilldown").expect("it is an alert");
    assert_eq!(
        (found.name, found.title()),
        ("AnthillDown", "a daemon is not responding")
    );
    assert_eq!(find("AnthillUp"), None);
}
