//! An implementation of the [`Embedder`] port for static embedding models in the `Model2Vec` format.
//!
//! Such a model is a table with one vector per token, and a text's vector is the mean over its tokens. This crate uses
//! neither the network nor the disk.
//!
//! It may depend on `contracts`, `text`, `otp` and `endpoint`.

use anthill_contracts::digest::Digest;
use anthill_contracts::ports::knowledge::{Embedder, KnowledgeError};
use futures::future::BoxFuture;
use model2vec_rs::model::StaticModel;

/// The names of a model's files.
pub const FILE_NAMES: [&str; 3] = ["config.json", "tokenizer.json", "model.safetensors"];

/// The contents of a model's files, in the order of [`FILE_NAMES`].
pub type ModelFiles = [Vec<u8>; 3];

/// Maximum vector length that the knowledge base accepts.
const DIMENSIONS_MAX: usize = 4096;

/// The error for files that are not a usable model.
#[derive(Debug, thiserror::Error)]
#[error("not a static model in the Model2Vec format: {0}")]
pub struct InvalidModel(String);

/// A loaded model.
pub struct StaticEmbedder {
    model: StaticModel,
    /// Identifies the model by content, so that stored vectors are dropped when its files are replaced.
    digest: Digest,
}

impl StaticEmbedder {
    /// Parses and validates a model. This can block for seconds.
    pub fn new(files: &ModelFiles) -> Result<Self, InvalidModel> {
        let [config, tokenizer, tensors] = files;
        let model = StaticModel::from_bytes(tokenizer, tensors, config, None)
            .map_err(|error| InvalidModel(format!("{error:#}")))?;
        if model.dim() > DIMENSIONS_MAX {
            return Err(InvalidModel(format!(
                "it has more than {DIMENSIONS_MAX} dimensions"
            )));
        }
        let digest = Digest::of_parts(files.iter().map(Vec::as_slice));
        Ok(Self { model, digest })
    }
}

impl Embedder for StaticEmbedder {
    /// A text without a known token gets the zero vector.
    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>> {
        let model = self.model.clone();
        // The library's batch call would start a thread pool of its own.
        let encode = move || {
            texts
                .iter()
                .map(|text| quantize(&model.encode_single(text)))
                .collect()
        };
        Box::pin(async move {
            tokio::task::spawn_blocking(encode)
                .await
                .map_err(|_| KnowledgeError::Refused {
                    detail: "the embedding model failed to encode a text".to_owned(),
                })
        })
    }

    fn maker(&self) -> String {
        format!("model2vec/{}", self.digest)
    }

    fn is_in_process(&self) -> bool {
        true
    }
}

/// Scales a vector so that its largest component is 127 or -127.
#[expect(clippy::cast_possible_truncation, reason = "no component exceeds the largest")]
fn quantize(vector: &[f32]) -> Vec<i8> {
    let largest = vector
        .iter()
        .map(|value| value.abs())
        .fold(f32::MIN_POSITIVE, f32::max);
    vector
        .iter()
        .map(|value| (value / largest * 127.0).round() as i8)
        .collect()
}

#[cfg(test)]
mod tests;
