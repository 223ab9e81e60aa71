//! Stop words, stemming and the limit on word length.

use super::*;

fn words(text: &str) -> Vec<u32> {
    split_words_and_grams(&terms(text, &[]))[0].to_vec()
}

#[test]
fn stop_words_are_dropped_and_the_others_stemmed() {
    assert!(STOP_WORDS.is_sorted() && words("the and of a you not only which one").is_empty());
    assert_eq!(
        words("Caching caches, cached!"),
        [hash_word("cache") & !GRAM_BIT; 3]
    );
}

#[test]
fn overlong_word_is_not_indexed() {
    let longest = "x".repeat(WORD_BYTES_MAX);
    let longer = "x".repeat(WORD_BYTES_MAX + 1);
    assert_eq!((words(&longest).len(), words(&longer).len()), (1, 0));
    assert!(terms(&longer, &[]).is_empty());
    // A name in two parts counts as a whole, too, where that is short enough.
    let name = |length: usize| format!("read_{}", "x".repeat(length - "read_".len()));
    assert_eq!(words(&name(WORD_BYTES_MAX)).len(), 3);
    assert_eq!(words(&name(WORD_BYTES_MAX + 1)).len(), 2);
}
