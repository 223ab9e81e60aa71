//! Tests of grouping runs into classes and families.

use super::*;
use crate::testing::roles;

#[test]
fn versions_of_a_model_are_one_family_and_several_classes() {
    let role = |name: &str| roles().get(name).expect("the bundle has the role");
    let of = |text: &str| bundle_class(&text.parse().expect("a model"), role("reader"), &[]);
    let old = of("openai/gpt-4o");
    let new = of("openai/gpt-5");
    assert_eq!(old.family, new.family);
    assert_ne!(old.exact, new.exact);
    assert_ne!(old.family, of("local/gpt-4o").family);
    assert_eq!(
        model_family(&"ollama/llama3.1:8b".parse().expect("a model")),
        "ollama/llama"
    );
    let other_words = bundle_class(&"openai/gpt-5".parse().expect("a model"), role("writer"), &[]);
    assert_eq!(new.family, other_words.family);
    assert_ne!(new.exact, other_words.exact);
}
