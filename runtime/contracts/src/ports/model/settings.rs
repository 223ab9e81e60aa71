//! Settings that a job or a role applies to its model requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::passthrough::PassedFields;

/// Sampling and tool settings of a request. An omitted setting is left to the provider.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ModelSettings {
    /// The amount of reasoning that the model does before it answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reasoning_effort: Option<Effort>,
    /// Sampling temperature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temperature: Option<Temperature>,
    /// Whether the model must, may or must not call a tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool_choice: Option<ToolChoice>,
    /// Fields that a program passes to the provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed: Option<Box<PassedFields>>,
}

impl ModelSettings {
    /// Fills the omitted settings from `defaults`.
    #[must_use]
    pub fn or(&self, defaults: Self) -> Self {
        Self {
            reasoning_effort: self.reasoning_effort.or(defaults.reasoning_effort),
            temperature: self.temperature.or(defaults.temperature),
            tool_choice: self.tool_choice.clone().or(defaults.tool_choice),
            passed: self.passed.clone().or(defaults.passed),
        }
    }

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The amount of reasoning that a model does before it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Effort {
    /// No reasoning.
    None,
    /// As little as possible.
    Minimal,
    /// Low.
    Low,
    /// Medium.
    Medium,
    /// High.
    High,
    /// Extra high.
    Xhigh,
    /// As much as possible.
    Max,
}

/// Sampling temperature, from 0 to 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "f64", into = "f64")]
#[schemars(extend("minimum" = 0, "maximum" = 2))]
pub struct Temperature(u16);

impl TryFrom<f64> for Temperature {
    type Error = &'static str;

    fn try_from(value: f64) -> Result<Self, Self::Error> {
        if !(0.0..=2.0).contains(&value) {
            return Err("invalid temperature: expected a number from 0 to 2");
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range is checked above"
        )]
        Ok(Self((value * 1000.0).round() as u16))
    }
}

impl From<Temperature> for f64 {
    fn from(temperature: Temperature) -> Self {
        Self::from(temperature.0) / 1000.0
    }
}

/// Use of tools: `auto`, `none`, `required`, or the name of the tool to call first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String", into = "String")]
#[schemars(with = "String")]
pub enum ToolChoice {
    /// The model decides.
    Auto,
    /// The model must answer without a call.
    None,
    /// The model must call some tool.
    Required,
    /// The model must call this tool.
    Named(String),
}

impl From<String> for ToolChoice {
    fn from(word: String) -> Self {
        match word.as_str() {
            "auto" => Self::Auto,
            "none" => Self::None,
            "required" => Self::Required,
            _ => Self::Named(word),
        }
    }
}

impl From<ToolChoice> for String {
    fn from(choice: ToolChoice) -> Self {
        match choice {
            ToolChoice::Auto => "auto".to_owned(),
            ToolChoice::None => "none".to_owned(),
            ToolChoice::Required => "required".to_owned(),
            ToolChoice::Named(name) => name,
        }
    }
}
