//! `anthill knowledge recall`, `outcome` and `propose`: the commands for agents that run outside anthill.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::external::{
    LessonProposal, OutcomeReport, Proposed, RecallQuery, ReceiptToken, Reporting,
};

use super::arguments::{OutcomeArguments, RecallArguments, Says};
use super::{changed, news, signed};
use crate::console::{Console, Failure};
use crate::setting::Setting;
use crate::words;

pub(super) async fn recall(
    setting: &Setting,
    asked: RecallArguments,
    console: &mut Console,
) -> Result<u8, Failure> {
    let query = RecallQuery {
        task: asked.task,
        kind: asked.kind,
        tags: asked.tags,
        tokens_max: asked.tokens_max,
        options: asked.options,
        episode: asked.episode,
    };
    let recalled = changed(setting, asked.tenant, async |knowledge| {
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
        let [low, high] = lesson.interval.map(signed);
        let gain = signed(lesson.gain);
        console.line(format!(
            "{line}  (gain {gain}, 95% interval {low} to {high}, {:.0} runs)",
            lesson.runs
        ))?;
    }
    Ok(0)
}

pub(super) async fn outcome(
    setting: &Setting,
    asked: OutcomeArguments,
    console: &mut Console,
) -> Result<u8, Failure> {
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
    let response = changed(setting, None, async |knowledge| knowledge.outcome(report).await).await?;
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
pub(in crate::commands) fn lesson_line(lesson: &Proposed) -> String {
    format!(
        "{} {}: {}",
        lesson.id,
        news((lesson.revoked, lesson.new)),
        lesson.text
    )
}

pub(super) async fn propose(
    setting: &Setting,
    receipt: ReceiptToken,
    said: Says,
    supersedes: Option<SignalId>,
    console: &mut Console,
) -> Result<u8, Failure> {
    let (polarity, text) = said.lesson();
    let proposal = LessonProposal {
        receipt,
        polarity,
        text,
        supersedes,
    };
    let proposed = changed(setting, None, async |knowledge| knowledge.propose(proposal).await).await?;
    if console.is_json() {
        console.document(&proposed)?;
    } else {
        console.line(lesson_line(&proposed))?;
    }
    Ok(0)
}

/// Prints the percentage of external agents' receipts that got an outcome, for the treated and the control group if
/// they have any.
pub(super) fn show_reporting(reporting: &Reporting, console: &mut Console) -> Result<(), Failure> {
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
        let receipts = words::counted(arm.issued, "receipt");
        console.line(format!("{label}  {percent:.0}% of {receipts}{cost}"))?;
    }
    Ok(())
}
