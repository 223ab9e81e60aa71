//! Token and cost estimates for a request, based only on its size in bytes.
//!
//! No tokenizer is used, because each model family has its own and the wrong one is less reliable than an
//! upper bound. Assuming two bytes per token overestimates the count for prose, code and JSON (about four
//! bytes per token), and is close for dense text such as long numbers.

use std::time::Duration;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::attachment::{Attachment, AttachmentSize, SIDE_PIXELS_MAX};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::model::{ANSWER_TOKENS_FLOOR, Message, ModelRequest, Price, Usage, WorstCase};
use anthill_contracts::ports::tool::json_bytes;

const BYTES_PER_TOKEN_MIN: u64 = 2;
const BYTES_PER_TOKEN_TYPICAL: u64 = 4;
/// An upper bound on the output speed of models that hide their reasoning.
const HIDDEN_TOKENS_PER_SECOND_MAX: u32 = 1000;
const TOKENS_PER_MESSAGE: u64 = 16;
/// Prompts shorter than this fit in every context window.
const TRUNCATION_CHECK_BYTES_MIN: u64 = 8 * 1024;
/// The first code point of the CJK blocks.
const CJK_START: char = '\u{2e80}';

/// An upper bound on the tokens that current models count for the largest image they accept.
const TOKENS_PER_IMAGE_MAX: u64 = 12_000;
const TOKENS_PER_IMAGE_TYPICAL: u64 = 1_500;
const TEXT_TOKENS_PER_PAGE_MAX: u64 = 3_000;

/// Returns the maximum cost of `request`. The request also counts as one step of the budget.
pub(crate) fn worst_case(request: &ModelRequest, price: Option<Price>) -> WorstCase {
    worst_case_with_limit(request, request.answer_tokens_max, price)
}

/// Like [`worst_case`], but with `limit` as the output limit.
pub(crate) fn worst_case_with_limit(request: &ModelRequest, limit: u32, price: Option<Price>) -> WorstCase {
    let tokens_in = prompt_tokens_max(request);
    let rates = price.unwrap_or_default().max_rates(tokens_in);
    let at = |limit: u32| Amount {
        tokens_in,
        tokens_out: limit.into(),
        usd_micro: rates.cost(tokens_in, limit.into()),
        steps: 1,
        ..Amount::ZERO
    };
    WorstCase {
        amount: at(limit),
        floor: (limit > ANSWER_TOKENS_FLOOR).then(|| at(ANSWER_TOKENS_FLOOR)),
        priced: price.is_some(),
    }
}

/// Returns the cost of `usage`, plus one step of the budget.
pub(crate) fn cost(usage: &Usage, price: Option<Price>) -> Amount {
    Amount {
        tokens_in: usage.tokens_in,
        tokens_out: usage.tokens_out,
        usd_micro: price.map_or(0, |price| price.at(usage.tokens_in).cost_of(usage)),
        steps: 1,
        ..Amount::ZERO
    }
}

/// Returns an upper bound on the prompt's token count.
pub(crate) fn prompt_tokens_max(request: &ModelRequest) -> u64 {
    let messages = to_u64(request.turns()) + 1;
    // A file's token count cannot be derived from its size. It is usually below this estimate, and any overrun is
    // charged.
    let files = request
        .raw
        .as_ref()
        .map_or(0, |raw| to_u64(raw.resolved.file_bytes));
    (prompt_bytes(request) + files).div_ceil(BYTES_PER_TOKEN_MIN)
        + TOKENS_PER_MESSAGE * messages
        + image_tokens(request, TOKENS_PER_IMAGE_MAX, |size| {
            attachment_tokens_max(&request.model, size)
        })
}

/// Returns an upper bound on an attachment's tokens, by the published rules for the model's family. An unknown model gets
/// the highest count of all rules.
fn attachment_tokens_max(model: &ModelName, size: AttachmentSize) -> u64 {
    let (width, height) = match size {
        AttachmentSize::Pixels(width, height) => (width, height),
        // A page is billed as an image and as its text.
        AttachmentSize::Pages(pages) => {
            let image = attachment_tokens_max(
                model,
                AttachmentSize::Pixels(SIDE_PIXELS_MAX * 4 / 5, SIDE_PIXELS_MAX),
            );
            return u64::from(pages) * (image + TEXT_TOKENS_PER_PAGE_MAX);
        }
        _ => return TOKENS_PER_IMAGE_MAX,
    };
    let squares = |side: u32| u64::from(width.div_ceil(side)) * u64::from(height.div_ceil(side));
    // OpenAI scales the shorter side down to 768 pixels before it counts tiles.
    let tiles = squares(512).min(8);
    let gemini_side = (width.min(height) * 2 / 3).clamp(256, 768);
    match model.name() {
        name if name.contains("claude") => squares(28),
        name if name.contains("gpt-4o-mini") => 2833 + 5667 * tiles,
        _ => (squares(32) * 5 / 2)
            .max(85 + 170 * tiles)
            .max(258 * squares(gemini_side))
            .max(1120),
    }
}

/// Estimates the prompt's token count, for providers that do not report one.
pub(crate) fn prompt_tokens_typical(request: &ModelRequest) -> u64 {
    prompt_bytes(request).div_ceil(BYTES_PER_TOKEN_TYPICAL)
        + image_tokens(request, TOKENS_PER_IMAGE_TYPICAL, AttachmentSize::typical_tokens)
}

/// Returns an upper bound on an attempt's output tokens. Visible tokens are estimated from `shown_bytes`, and
/// hidden reasoning tokens from how long the attempt `lasted`.
pub(crate) fn output_tokens_max(shown_bytes: u64, lasted: Duration) -> u64 {
    let hidden = (lasted * HIDDEN_TOKENS_PER_SECOND_MAX).as_secs();
    shown_bytes.div_ceil(BYTES_PER_TOKEN_MIN) + hidden + 1
}

/// Whether a server that reported `tokens_in` prompt tokens has probably dropped part of the prompt, as Ollama does
/// beyond its context size.
///
/// Truncation is assumed above eight characters per token, which no tokenizer averages on real text. A run of
/// identical characters counts as one character, and a CJK character as two. The threshold drops to five if
/// `tokens_in` is close to a power of two, because it is then probably the context size.
pub(crate) fn is_truncated(request: &ModelRequest, tokens_in: u64) -> bool {
    let texts = || {
        request
            .messages
            .iter()
            .map(Message::text)
            .chain([request.system.as_str()])
    };
    let is_context_size = |size: u64| size >= 1024 && size.abs_diff(tokens_in) <= 8;
    let size = tokens_in.next_power_of_two();
    let letters_per_token = if is_context_size(size) || is_context_size(size / 2) {
        5
    } else {
        8
    };
    let plausible = (tokens_in * letters_per_token).max(TRUNCATION_CHECK_BYTES_MIN);
    let collapsed = |text: &str| {
        let mut last = None;
        let letters = text
            .chars()
            .filter(|letter| last.replace(*letter) != Some(*letter));
        letters
            .map(|letter| if letter < CJK_START { 1 } else { 2 })
            .sum::<usize>()
    };
    to_u64(texts().map(str::len).sum()) > plausible && to_u64(texts().map(collapsed).sum()) > plausible
}

/// Returns the tokens of a request's images. `unknown` is the count for an image whose size is not known.
fn image_tokens(request: &ModelRequest, unknown: u64, tokens: impl Fn(AttachmentSize) -> u64) -> u64 {
    let sizes: Vec<_> = Attachment::in_request(request)
        .map(|attachment| attachment.size)
        .collect();
    let others = image_count(request).saturating_sub(to_u64(sizes.len()));
    sizes.into_iter().map(tokens).sum::<u64>() + unknown * others
}

fn image_count(request: &ModelRequest) -> u64 {
    let images = request.messages.iter().map(|message| match message {
        Message::User { images, .. } => images.len(),
        Message::Assistant { .. } | Message::Tool { .. } => 0,
    });
    to_u64(
        request
            .raw
            .as_ref()
            .map_or_else(|| images.sum(), |raw| raw.resolved.images),
    )
}

fn prompt_bytes(request: &ModelRequest) -> u64 {
    if let Some(raw) = &request.raw {
        return to_u64(raw.resolved.text_bytes);
    }
    let messages: usize = request.messages.iter().map(message_bytes).sum();
    let tools: usize = request
        .tools
        .iter()
        .map(|tool| tool.name.len() + tool.description.len() + json_bytes(&tool.schema))
        .sum();
    let schema = request
        .answer_schema
        .as_ref()
        .map_or(0, |answer| answer.name.len() + json_bytes(&answer.schema));
    to_u64(request.system.len() + messages + tools + schema)
}

fn message_bytes(message: &Message) -> usize {
    match message {
        Message::User { text, .. } => text.len(),
        Message::Assistant {
            text,
            tool_calls,
            state,
        } => {
            let calls: usize = tool_calls
                .iter()
                .map(|call| call.call.len() + call.tool.len() + json_bytes(&call.args))
                .sum();
            let state = state.as_ref().map_or(0, |state| json_bytes(&state.value));
            text.len() + calls + state
        }
        Message::Tool { call, tool, text } => call.len() + tool.len() + text.len(),
    }
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
