//! Vectors, identity and validation of a generated model.

use anthill_kit::static_model::generate;

use super::*;

fn embedder(topics: &[&str]) -> StaticEmbedder {
    StaticEmbedder::new(&generate(topics).map(|(_, content)| content)).expect("the model is valid")
}

#[tokio::test]
async fn a_vector_is_the_scaled_mean_of_the_known_tokens() {
    let texts = ["Car", "car truck, car truck, apple!", "unknown", ""].map(str::to_owned);
    let vectors = embedder(&["car truck", "apple"]).embed(texts.into()).await;
    assert_eq!(
        vectors.expect("texts are encoded"),
        [[127, 0], [127, 32], [0, 0], [0, 0]]
    );
}

#[test]
fn a_model_is_identified_by_its_content() {
    let maker = embedder(&["car truck", "apple"]).maker();
    assert_eq!(maker, embedder(&["car truck", "apple"]).maker());
    assert_ne!(maker, embedder(&["car", "truck apple"]).maker());
}

#[test]
fn files_of_two_models_are_rejected() {
    let [config, tokenizer, _] = generate(&["car truck"]).map(|(_, content)| content);
    let [_, _, tensors] = generate(&["car"]).map(|(_, content)| content);
    let error = StaticEmbedder::new(&[config, tokenizer, tensors]).err();
    assert!(
        error
            .expect("it is rejected")
            .to_string()
            .contains("but the tokenizer has")
    );
}
