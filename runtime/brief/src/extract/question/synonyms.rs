//! English words that questions and documents use interchangeably.

use std::sync::LazyLock;

use crate::extract::words::Language;

/// One group of synonyms per line.
const GROUPS: &str = "enable activate turn
    disable deactivate turn prevent stop
    remove delete clear uninstall drop
    ignore skip exclude omit
    set specify configure define declare change override
    show display print list view output
    create generate add make build
    run execute start launch invoke
    update upgrade
    check verify validate assert
    store save place put locate location
    require need
    read access get retrieve
    cancel terminate abort
    buy purchase
    error exception failure fail
    argument parameter option flag
    cost price fee
    size large length
    directory folder dir
    maximum max limit
    minimum min
    environment env
    configuration config setting
    application app
    repository repo
    authentication auth login
    development dev
    temporary temp tmp
    documentation docs doc
    database db
    automatic auto
    two 2
    three 3
    four 4
    five 5
    six 6
    seven 7
    eight 8
    nine 9
    ten 10";

static STEMMED_GROUPS: LazyLock<Vec<Vec<String>>> = LazyLock::new(|| {
    GROUPS
        .lines()
        .map(|line| Language::english().terms(line))
        .collect()
});

/// Returns a term's synonyms and the term itself, or nothing if it has no synonyms.
pub(super) fn lookup<'a>(
    term: &'a String,
    language: &Language,
) -> impl Iterator<Item = &'static String> + use<'a> {
    let is_english = std::ptr::eq(language, Language::english());
    let groups = STEMMED_GROUPS
        .iter()
        .filter(move |group| is_english && group.contains(term));
    groups.flatten()
}
