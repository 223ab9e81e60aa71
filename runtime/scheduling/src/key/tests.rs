//! API keys round-trip, and any wrong character is detected.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const RANDOM: [u128; 2] = [u128::MAX / 3, u128::MAX / 7];

#[test]
fn key_format_is_recognizable_by_secret_scanners() {
    for (is_admin, kind) in [(false, "user"), (true, "admin")] {
        let (text, parts) = KeyCodec::generate(is_admin, RANDOM);
        let words: Vec<&str> = text.split('_').collect();
        assert_eq!(words[..2], ["anthill", kind]);
        assert_eq!(words[2], parts.id);
        assert_eq!(
            words[2..].iter().map(|word| word.len()).collect::<Vec<_>>(),
            [8, 27, 6]
        );
        assert_eq!(KeyCodec::parse(&text), Ok(parts));
    }
}

/// Keys that were given away hold after an update, too.
#[test]
fn key_texts_and_hashes_are_stable() {
    let check = |is_admin, random, expected: &str, hash: &str| {
        let (text, parts) = KeyCodec::generate(is_admin, random);
        assert_eq!(text, expected);
        assert_eq!(parts.hash.to_hex().as_str(), hash);
    };
    check(
        false,
        [0, 0],
        "anthill_user_00000000_000000000000000000000000000_8Evg21",
        "a3a604f41192dc6351dc049d9d3e12476526506c5fda24509aedc7f6f25e1d2f",
    );
    check(
        true,
        RANDOM,
        "anthill_admin_NXE5NIGi_vNFvDp1S5PL1bawNt9qF17JOXWm_27vvY4",
        "9c50d24c21019692551aef01e0c820c1cbfc8650085096252e52ff02c45279f8",
    );
}

#[test]
fn malformed_keys_are_rejected() {
    let with_sum = |body: &str| format!("{body}_{}", checksum(body));
    let id = "a".repeat(8);
    let secret = "b".repeat(27);
    assert!(KeyCodec::parse(&with_sum(&format!("anthill_user_{id}_{secret}"))).is_ok());
    for body in [
        String::new(),
        "anthill".to_owned(),
        format!("anthill_user_{id}"),
        format!("anthill_root_{id}_{secret}"),
        format!("anthive_user_{id}_{secret}"),
        format!("anthill_user_{id}a_{secret}"),
        format!("anthill_user_{id}_{secret}b"),
        format!("anthill_user_{id}_{secret}_b"),
        format!("anthill_user_../../..x_{secret}"),
        format!("anthill_user_a/b/c/d/_{secret}"),
    ] {
        assert_eq!(KeyCodec::parse(&with_sum(&body)), Err(KeyTextError), "{body}");
    }
    assert_eq!(KeyCodec::parse(""), Err(KeyTextError));
}

proptest! {
    #[test]
    fn every_single_wrong_letter_is_found(random: [u128; 2], is_admin: bool, at: Index, wrong: char) {
        let (text, _) = KeyCodec::generate(is_admin, random);
        let mut letters: Vec<char> = text.chars().collect();
        let letter = at.get_mut(&mut letters);
        prop_assume!(*letter != wrong);
        *letter = wrong;
        let mistyped: String = letters.into_iter().collect();
        prop_assert_eq!(KeyCodec::parse(&mistyped), Err(KeyTextError));
    }

    #[test]
    fn swapped_neighbours_are_found(random: [u128; 2], at: Index) {
        let (text, _) = KeyCodec::generate(false, random);
        let mut letters: Vec<char> = text.chars().collect();
        let at = at.index(letters.len() - 1);
        prop_assume!(letters[at] != letters[at + 1]);
        letters.swap(at, at + 1);
        let mistyped: String = letters.into_iter().collect();
        prop_assert_eq!(KeyCodec::parse(&mistyped), Err(KeyTextError));
    }
}
