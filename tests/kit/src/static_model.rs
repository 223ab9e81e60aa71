//! Tiny static embedding models in the `Model2Vec` format.

use serde_json::json;

/// Returns the names and contents of a model's files. Each topic is a list of lowercase synonyms, and gets one dimension.
pub fn generate(topics: &[&str]) -> [(&'static str, Vec<u8>); 3] {
    let mut vocabulary = json!({ "[UNK]": 0 });
    let mut rows = vec![vec![0.0_f32; topics.len()]];
    for (dimension, topic) in topics.iter().enumerate() {
        for word in topic.split(' ') {
            vocabulary[word] = rows.len().into();
            let mut row = vec![0.0; topics.len()];
            row[dimension] = 1.0;
            rows.push(row);
        }
    }
    let tokenizer = json!({
        "version": "1.0",
        "added_tokens": [],
        "normalizer": { "type": "BertNormalizer", "clean_text": true, "handle_chinese_chars": true, "lowercase": true },
        "pre_tokenizer": { "type": "BertPreTokenizer" },
        "model": {
            "type": "WordPiece", "unk_token": "[UNK]", "continuing_subword_prefix": "##",
            "max_input_chars_per_word": 100, "vocab": vocabulary,
        },
    });
    let table: Vec<u8> = rows.concat().into_iter().flat_map(f32::to_le_bytes).collect();
    let tensor =
        json!({ "dtype": "F32", "shape": [rows.len(), topics.len()], "data_offsets": [0, table.len()] });
    let header = json!({ "embeddings": tensor }).to_string().into_bytes();
    let header_length = (header.len() as u64).to_le_bytes().to_vec();
    [
        ("config.json", b"{}".to_vec()),
        ("tokenizer.json", tokenizer.to_string().into_bytes()),
        ("model.safetensors", [header_length, header, table].concat()),
    ]
}
