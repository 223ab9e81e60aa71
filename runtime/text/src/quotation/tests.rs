//! Quotations match across equivalent forms of the same words, but never match different words.

use proptest::prelude::*;

use super::*;

fn find<'a>(text: &'a str, quote: &str) -> Option<&'a str> {
    let wanted = Quotation::new(quote).unwrap_or_else(|| panic!("{quote:?} is worth looking for"));
    let found = Haystack::new(&FoldedText::new(text)).find(&wanted)?;
    let length = text[found.last..].chars().next().map_or(0, char::len_utf8);
    Some(&text[found.first..found.last + length])
}

/// The quotation is found, and what stands there is all of `expected`.
#[track_caller]
fn says(text: &str, quote: &str, expected: &str) {
    assert_eq!(find(text, quote), Some(expected), "{quote:?} in {text:?}");
}

#[track_caller]
fn says_not(text: &str, quote: &str) {
    assert_eq!(find(text, quote), None, "{quote:?} in {text:?}");
}

#[test]
fn composed_and_decomposed_letters_are_the_same() {
    says(
        "Die Bru\u{308}cke u\u{308}ber den Fluss.",
        "Brücke über den",
        "Bru\u{308}cke u\u{308}ber den",
    );
    says(
        "Die Brücke über den Fluss.",
        "Bru\u{308}cke u\u{308}ber den",
        "Brücke über den",
    );
    // Two accents in either order, and syllables of Korean apart and together.
    says(
        "ti\u{302}\u{323}ng a\u{323}\u{302}m vang",
        "tị̂ng ậm vang",
        "ti\u{302}\u{323}ng a\u{323}\u{302}m vang",
    );
    says(
        "개미는 먹이를 찾는다",
        "\u{1100}\u{1162}\u{1106}\u{1175}\u{1102}\u{1173}\u{11ab} 먹이를",
        "개미는 먹이를",
    );
    says(
        "か\u{3099}くせいは本を読む",
        "がくせいは本を",
        "か\u{3099}くせいは本を",
    );
}

#[test]
fn differing_accents_or_letters_do_not_match() {
    says_not("le passé composé", "le passe compose");
    says_not("le passe compose", "le passé composé");
    // The base letter alone is not the letter with its accent, whichever way the file writes it.
    says_not("a large cafe\u{301}", "a large cafe");
    says_not("a large café", "a large cafe");
    says_not("ein großes Maß", "ein grosses Mass");
    says_not("큰 개미는 각각의 집에서 각", "큰 개미는 각각의 집에서 가");
}

#[test]
fn the_first_letter_may_differ_in_case() {
    for (upper, lower) in [
        ("The queen lays eggs", "the queen lays eggs"),
        ("Über den Fluss", "über den Fluss"),
        ("Муравьи ищут пищу", "муравьи ищут пищу"),
        ("Ένα μυρμήγκι", "ένα μυρμήγκι"),
        ("¿Dónde están", "¿dónde están"),
        ("İşçi karıncalar", "işçi karıncalar"),
        ("Işık ve koku", "ışık ve koku"),
        ("Finders return", "\u{fb01}nders return"),
    ] {
        says(&format!("So: {upper}."), lower, upper);
        says(&format!("So: {lower}."), upper, lower);
    }
}

#[test]
fn only_the_first_letter_may_differ_in_case() {
    says_not("The queen lays eggs.", "the Queen lays eggs");
    says_not("THE queen lays eggs.", "the queen lays eggs");
    says_not("It draws 5 mW at rest.", "5 MW at rest");
    says_not("It is unsafe for ants.", "Safe for ants");
    says(
        "Ants dig nests, as all ants dig nests.",
        "ants dig nests",
        "ants dig nests",
    );
}

#[test]
fn compatibility_forms_match_unless_meaning_changes() {
    says(
        "an e\u{fb03}cient \u{fb01}nder",
        "an efficient finder",
        "an e\u{fb03}cient \u{fb01}nder",
    );
    says(
        "ＡＮＴＳ ２０２４ found",
        "ANTS 2024 found",
        "ＡＮＴＳ ２０２４ found",
    );
    says("ｱﾘは食物を探す", "アリは食物を探す", "ｱﾘは食物を探す");
    says_not("about 10\u{2075} ants in it", "about 105 ants in it");
    says_not("about 1\u{bd} of them eat", "about 11/2 of them eat");
}

#[test]
fn words_hyphenated_across_lines_match() {
    says(
        "trails of phero-\n  mone on the",
        "trails of pheromone on",
        "trails of phero-\n  mone on",
    );
    says(
        "trails of phero-\r\nmone on the",
        "of phero-mone on",
        "of phero-\r\nmone on",
    );
    says(
        "trails of phero-\nmone on the",
        "of phero- mone on",
        "of phero-\nmone on",
    );
    says(
        "trails of phero\u{ad}\nmone on the",
        "of pheromone on",
        "of phero\u{ad}\nmone on",
    );
    says(
        "a well-\nknown trail",
        "a well-known trail",
        "a well-\nknown trail",
    );
    says(
        "trails of pheromone on the",
        "of phero-\nmone on",
        "of pheromone on",
    );
    says("a well-known trail", "a well-\nknown trail", "a well-known trail");
    says(
        "the col\u{ad}ony is large",
        "the colony is large",
        "the col\u{ad}ony is large",
    );
}

#[test]
fn meaningful_hyphens_are_preserved() {
    says_not("in the years 2019-2020 it", "in the years 20192020 it");
    says_not("in the years 2019-\n2020 it", "in the years 20192020 it");
    says(
        "in the years 2019-\n2020 it",
        "years 2019-2020 it",
        "years 2019-\n2020 it",
    );
    says_not("they re-sign the paper", "they resign the paper");
    says_not("they resign the paper", "they re-sign the paper");
    says_not("the Anglo-\nSaxon way", "the AngloSaxon way");
    says_not("ants and - trails", "ants andtrails");
    says(
        "So: -- ants\nfind food --",
        "-- ants find food --",
        "-- ants\nfind food --",
    );
    says("So: ants find food", "-- ants find food", "ants find food");
}

#[test]
fn typography_and_direction_marks_are_normalized() {
    says(
        "It\u{2019}s a \u{201e}short\u{201c} way\u{2014}really\u{2026}",
        "It's a \"short\" way-really...",
        "It\u{2019}s a \u{201e}short\u{201c} way\u{2014}really\u{2026}",
    );
    says(
        "minus \u{2212}5 to \u{2013}7 degrees",
        "minus -5 to -7 degrees",
        "minus \u{2212}5 to \u{2013}7 degrees",
    );
    says(
        "\u{202b}הנמלים מוצאות\u{202c} מזון",
        "הנמלים מוצאות מזון",
        "הנמלים מוצאות\u{202c} מזון",
    );
    says(
        "zero\u{200b}width and\u{2060} joined",
        "zerowidth and joined",
        "zero\u{200b}width and\u{2060} joined",
    );
    says(
        "one\u{a0}two\u{2003}three\u{3000}four",
        "one two three four",
        "one\u{a0}two\u{2003}three\u{3000}four",
    );
    says(
        "one\u{85}two\u{2028}three\rfour",
        "one two three four",
        "one\u{85}two\u{2028}three\rfour",
    );
    says_not("onetwo three four", "one two three four");
}

#[test]
fn line_breaks_are_ignored_in_scripts_without_spaces() {
    says(
        "蚂蚁沿着信息素\n寻找食物。",
        "沿着信息素寻找食物",
        "沿着信息素\n寻找食物",
    );
    says("用 Rust\n写的程序", "用 Rust 写的程序", "用 Rust\n写的程序");
    says_not("ants find\nfood here", "ants findfood here");
}

/// Half a number is another number, and half a word may say the opposite.
#[test]
fn quotations_match_only_whole_words_and_numbers() {
    let long = " because of what other ants have left on the ground before them, as was seen in every nest of the forest";
    for (text, quote) in [
        ("the ants do note the trail", "the ants do not"),
        ("they cannot follow", "not follow"),
        ("in 20195 cases", "in 2019 ca"),
        ("They carried 0.5 kg of seeds.", "5 kg of seeds"),
        ("They carried .5 kg of seeds.", "5 kg of seeds"),
        ("The ants carried 12,500 seeds.", "The ants carried 12"),
        ("They carried 1,500 kg of it.", "500 kg of it"),
        ("They carried 1'500 kg of it.", "500 kg of it"),
        ("It was -5 degrees.", "5 degrees"),
        ("It was \u{2212}5 degrees.", "5 degrees"),
        ("It was 5 degrees.", "-5 degrees"),
        ("They took 1/2 of the food.", "2 of the food"),
        ("From 2019-2020 they ate.", "2020 they ate"),
        ("They left at 12:30 again.", "They left at 12"),
        ("There were 10^5 seeds in it", "There were 10"),
        ("There were 10\u{2075} seeds in it", "There were 10"),
        ("Of them 20% went home", "Of them 20"),
        ("It is un\u{ad}safe for ants", "safe for ants"),
        ("It is un\u{200b}safe for ants", "safe for ants"),
        ("It is un\u{2060}safe for ants", "safe for ants"),
        ("It is un\u{200c}safe for ants", "safe for ants"),
        ("It is un\u{200e}safe for ants", "safe for ants"),
        ("It is un-\nable to walk", "able to walk"),
        ("It is un\u{ad}\nable to walk", "able to walk"),
        ("It is non-toxic to ants", "toxic to ants"),
        ("The ants can't find food", "The ants can"),
    ] {
        says_not(text, quote);
    }
    says_not(
        &format!("It is unsafe for ants{long}"),
        &format!("safe for ants{long}"),
    );
    // Half a number stays another number, however long the words before it are.
    says_not(
        &format!("It is safe{long} of 12,500 trees"),
        &format!("safe{long} of 12"),
    );
}

/// Models copy so many characters and stop, within a word. What is cited has the whole word.
#[test]
fn long_truncated_quotation_extends_to_the_word_end() {
    let long = "safe for ants because of what other ants have left on the ground before them, as was seen in every nest";
    let text = format!("It is {long} of forests. So it is.");
    says(&text, &format!("{long} of fore"), &format!("{long} of forests"));
    says(&text, &format!("{long} o"), &format!("{long} of"));
    says_not("It is safe for ants of forests.", "safe for ants of fore");
}

#[test]
fn completion_of_a_truncated_word_is_limited() {
    let quote = format!("{}f", "ants follow trails ".repeat(TRUNCATED_CHARS_MIN / 10));
    let text = |rest: usize| format!("{quote}{}", "o".repeat(rest));
    says(&text(COMPLETION_CHARS_MAX), &quote, &text(COMPLETION_CHARS_MAX));
    says_not(&text(COMPLETION_CHARS_MAX + 1), &quote);
}

#[test]
fn surrounding_punctuation_is_excluded_from_the_match() {
    for (text, quote) in [
        ("The ants carried 12. Then they slept.", "The ants carried 12"),
        ("The ants carried 12, then they slept.", "The ants carried 12"),
        ("It said: \u{201e}Ants find food.\u{201c}", "Ants find food"),
        ("It is so (5 kg of seeds) again.", "5 kg of seeds"),
        ("They slept\u{2014}12 ants of them.", "12 ants of them"),
        ("They slept--12 ants of them.", "12 ants of them"),
        ("They slept ...12 ants of them.", "12 ants of them"),
        ("They sleep.12 ants of them do.", "12 ants of them do"),
        ("C'est l'odeur des fourmis.", "odeur des fourmis"),
        ("It was -5 degrees.", "-5 degrees"),
        ("See 'the trail of ants' again.", "the trail of ants"),
        (
            "\u{5728}2019\u{5e74}\u{53d1}\u{73b0}",
            "2019\u{5e74}\u{53d1}\u{73b0}",
        ),
    ] {
        says(text, quote, quote);
    }
}

#[test]
fn quotation_length_has_a_minimum_and_maximum() {
    assert!(Quotation::new("  eight888  ").is_some());
    assert!(Quotation::new("  seven77  ").is_none());
    assert!(Quotation::new("蚂蚁寻找").is_some());
    assert!(Quotation::new("蚂蚁寻").is_none());
    assert!(Quotation::new(&"a".repeat(CHARS_MAX)).is_some());
    assert!(Quotation::new(&"a".repeat(CHARS_MAX + 1)).is_none());
    assert!(Quotation::new("--- ... --- !!").is_none());
}

/// The work of a search through `times` repeats that ends in vain.
fn work(repeated: &str, quote: &str, times: usize) -> u64 {
    let wanted = Quotation::new(quote).expect("the quotation is worth looking for");
    let haystack = Haystack::new(&FoldedText::new(&repeated.repeat(times)));
    let (found, work) = haystack.find_where(&wanted, &|_| true);
    assert_eq!(found, None, "{quote:?}");
    work
}

#[test]
fn search_cost_is_linear_in_text_length() {
    let many = "a ".repeat(400);
    let hostile = [
        ("a", format!("{}b", "a".repeat(1500))),
        ("a", format!("{} a", "a".repeat(1500))),
        ("- - -", format!("a{}", "- ".repeat(500))),
        ("a- ", format!("{}b", "a".repeat(900))),
        ("a-\n", format!("{}-a b", "a".repeat(900))),
        ("e\u{301}", format!("{}e", "e\u{301}".repeat(500))),
        ("蚂\n", format!("{}蚁", "蚂".repeat(900))),
        ("a a", format!("{many}b")),
    ];
    for (repeated, quote) in hostile {
        let once = work(repeated, &quote, 20_000);
        let twice = work(repeated, &quote, 40_000);
        assert!(twice * 2 <= once * 5, "{repeated:?}: {once}, then {twice}");
        let bytes = (repeated.len() * 40_000 + quote.len()) as u64;
        assert!(
            twice <= (PASSES_MAX + 2) * bytes,
            "{repeated:?}: {twice} for {bytes} bytes"
        );
    }
}

proptest! {
    #[test]
    fn any_stretch_between_words_is_found(
        words in prop::collection::vec("[a-zäé]{1,8}|[0-9]{1,4}|phero-\nmone|„x“|蚂蚁", 4..40),
        from in 0_usize..20,
    ) {
        let text = words.join(" ");
        let quote = words[from.min(words.len() - 3)..].join("  ");
        if Quotation::new(&quote).is_some() {
            prop_assert!(find(&text, &quote).is_some(), "{quote:?} in {text:?}");
        }
    }

    #[test]
    fn nothing_panics(text in ".{0,200}", quote in ".{0,60}") {
        if let Some(wanted) = Quotation::new(&quote) {
            let _ = Haystack::new(&FoldedText::new(&text)).find(&wanted);
        }
    }
}
