//! Classifies runs by model, prompts and tools. Evidence from a different class has less weight.

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::ModelName;
use anthill_contracts::knowledge::signal::BundleClass;
use anthill_contracts::ports::tool::ToolSpec;

/// Returns the provider and the model's name up to its first digit or dash, which all versions and sizes of a model
/// share.
pub fn model_family(model: &ModelName) -> String {
    let name = model.name();
    let end = name.find(|letter: char| letter.is_ascii_digit() || letter == '-');
    format!("{}/{}", model.provider(), &name[..end.unwrap_or(name.len())])
}

/// Returns the `BundleClass` that identifies this combination of model, role and tools.
pub fn bundle_class(model: &ModelName, role: &ReadyRole, tools: &[ToolSpec]) -> BundleClass {
    let model_text = model.to_string();
    let tools = role.tools(tools).map(|tool| tool.name.as_bytes());
    let exact = [model_text.as_bytes(), role.digest.as_bytes()]
        .into_iter()
        .chain(tools);
    BundleClass {
        family: short_hash(Digest::of(model_family(model).as_bytes())),
        exact: short_hash(Digest::of_parts(exact)),
    }
}

fn short_hash(digest: Digest) -> u16 {
    let [low, high, ..] = *digest.as_bytes();
    u16::from_le_bytes([low, high])
}

#[cfg(test)]
mod tests;
