//! `anthill knowledge recall`, `outcome` and `propose`: the commands for agents that run outside anthill.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::external::{
    AcceptedLesson, ExternalRecallStats, LessonProposal, OutcomeReport, RecallQuery, ReceiptToken,
};

use super::arguments::{LessonArguments, OutcomeArguments, RecallArguments};
use super::{added_status, format_gain, with_knowledge_control};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::display;

pub(super) async fn recall(
    setting: &CommandContext,
    asked: RecallArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let query = RecallQuery {
        task: asked.task,
        kind: asked.kind,
        tags: asked.tags,
        tokens_max: asked.tokens_max,
        options: asked.options,
        episode: asked.episode,
    };
    let recalled = with_knowledge_control(setting, asked.tenant, async |knowledge| {
        knowledge.recall(query).await
    })
    .await?;
    if console.is_json() {
        console.document(&recalled)?;
        return Ok(0);
    }
    console.line(recalled.receipt.to_string())?;
    if let Some(option) = &recalled.option {
        console.line(format!("option: {option}"))?;
    }
    for (line, lesson) in recalled.text.lines().zip(&recalled.lessons) {
        let [low, high] = lesson.interval.map(format_gain);
        let gain = format_gain(lesson.gain);
        console.line(format!(
            "{line}  (gain {gain}, 95% interval {low} to {high}, {:.0} runs)",
            lesson.runs
        ))?;
    }
    Ok(0)
}

pub(super) async fn outcome(
    setting: &CommandContext,
    asked: OutcomeArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let report = OutcomeReport {
        receipt: asked.receipt,
        score: asked.score,
        cost: asked.cost,
        tried: asked.tried,
        why: asked.why,
        evidence: asked.evidence.map(Into::into),
        used: asked.used,
        comment: asked.comment,
        answer: asked.answer,
    };
    let response =
        with_knowledge_control(setting, None, async |knowledge| knowledge.outcome(report).await).await?;
    if console.is_json() {
        console.document(&response)?;
    } else if response.counted {
        console.line(format!(
            "counted as {}: {}",
            response.counted_as.as_str(),
            response.reason
        ))?;
        if let Some(lesson) = &response.lesson {
            console.line(lesson_line(lesson))?;
        }
        if let Some(job_id) = response.reflection {
            console.line(format!("started the reflection job {job_id}"))?;
        }
    } else {
        console.line(format!("not counted: {}", response.reason))?;
    }
    Ok(0)
}

/// Describes a lesson that was added.
pub(in crate::commands) fn lesson_line(lesson: &AcceptedLesson) -> String {
    format!(
        "{} {}: {}",
        lesson.id,
        added_status((lesson.revoked, lesson.new)),
        lesson.text
    )
}

pub(super) async fn propose(
    setting: &CommandContext,
    receipt: ReceiptToken,
    said: LessonArguments,
    supersedes: Option<SignalId>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let (polarity, text) = said.into_lesson();
    let proposal = LessonProposal {
        receipt,
        polarity,
        text,
        supersedes,
    };
    let proposed =
        with_knowledge_control(setting, None, async |knowledge| knowledge.propose(proposal).await).await?;
    if console.is_json() {
        console.document(&proposed)?;
    } else {
        console.line(lesson_line(&proposed))?;
    }
    Ok(0)
}

/// Prints the percentage of recalls by external agents that were followed by an outcome report. The treated group and
/// the control group get one line each, unless the group has no recalls.
pub(super) fn show_reporting_rates(
    reporting: &ExternalRecallStats,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let arms = [
        ("reported, treated", reporting.treated),
        ("reported, control", reporting.control),
    ];
    for (label, arm) in arms.into_iter().filter(|(_, arm)| arm.issued > 0) {
        let percent = 100.0 * arm.reported as f64 / arm.issued as f64;
        let cost = match arm.priced {
            0 => String::new(),
            priced => format!(", mean cost ${:.4}", arm.cost / priced as f64),
        };
        let receipts = display::count_with_noun(arm.issued, "receipt");
        console.line(format!("{label}  {percent:.0}% of {receipts}{cost}"))?;
    }
    Ok(())
}
