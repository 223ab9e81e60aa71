//! The benefit of knowledge: the gain over the control group and the added tokens, in total, by kind and over time.

use anthill_contracts::knowledge::benefit::{Benefit, GroupComparison, GroupScore, PeriodBenefit};
use anthill_text::humanize::count_with_noun;
use maud::{Html, html};

use super::chart::{self, Point};
use crate::visit::Visit;
use crate::widgets::{message, section, stats, table, time};

/// Maximum number of task kinds in the table.
const KINDS_MAX: usize = 20;

/// Renders the report. If the `scope` query parameter names one of the report's task kinds, the "Over time" section
/// covers only that kind.
pub(super) fn report(visit: &Visit, benefit: &Benefit) -> Html {
    let Benefit { total, kinds, .. } = benefit;
    let chosen = kinds
        .iter()
        .find(|kind| kind.kind.as_str() == visit.query.get("scope"));
    let listed = kinds
        .iter()
        .enumerate()
        .filter(|(rank, kind)| *rank < KINDS_MAX || Some(*kind) == chosen);
    let rows = html! { @for (_, kind) in listed { tr {
        td { a href=(visit.link("knowledge", &[("scope", kind.kind.as_str())])) { (kind.kind) } }
        (cells(&kind.total))
    } } };
    html! {
        p id="advice" { (message(&benefit.advice)) }
        @if !kinds.is_empty() {
            (stats(&[
                ("Gain in points, last 30 days", gain(total)),
                ("Score with lessons", score(total.treated)),
                ("Score of the control group", score(total.control)),
                ("Added tokens per run", tokens(total)),
            ]))
            (section("By kind", html! {
                (table(&columns("Kind"), rows, ""))
                @if kinds.len() > KINDS_MAX { p.muted { "The busiest of " (kinds.len()) " kinds. Filter by scope to see another." } }
            }))
            (section("Over time", html! {
                @if let Some(kind) = chosen { p { "Only " code { (kind.kind) } ". " a href=(visit.link("knowledge", &[])) { "Show all kinds" } } }
                (over_time(chosen.map_or(&benefit.periods, |kind| &kind.periods)))
            }))
        }
    }
}

fn over_time(periods: &[PeriodBenefit]) -> Html {
    let scores = periods.iter().map(|period| Point {
        at: period.from,
        treated: period.total.treated.score,
        control: period.total.control.score,
    });
    let added = periods.iter().map(|period| Point {
        at: period.from,
        treated: period.total.added_tokens,
        control: period.total.control.score.map(|_| 0.0),
    });
    let rows = html! { @for period in periods { tr { td { (time(period.from)) } (cells(&period.total)) } } };
    html! {
        div.pair { (chart::line_chart(&scores.collect::<Vec<_>>(), &chart::SCORE)) (chart::line_chart(&added.collect::<Vec<_>>(), &chart::ADDED_TOKENS)) }
        details open[periods.is_empty()] { summary { "Gain by period" } (table(&columns("From"), rows, "Only the 100 busiest kinds have periods.")) }
    }
}

const fn columns(subject: &str) -> [&str; 5] {
    [
        subject,
        "#Gain in points, 95 % interval",
        "#With lessons",
        "#Control group",
        "#Added tokens per run",
    ]
}

fn cells(comparison: &GroupComparison) -> Html {
    html! { @for cell in [gain(comparison), score(comparison.treated), score(comparison.control), tokens(comparison)] { td.number { (cell) } } }
}

fn gain(comparison: &GroupComparison) -> Html {
    html! { @if comparison.gain.is_some() { (chart::gain(comparison.gain.as_ref())) } @else { span.muted { "too little data" } } }
}

fn score(group: GroupScore) -> Html {
    html! { @if let Some(score) = group.score { (format!("{:.0} % ", score * 100.0)) } small.muted { (count_with_noun(group.runs, "run")) } }
}

fn tokens(comparison: &GroupComparison) -> Html {
    html! { @if let Some(tokens) = comparison.added_tokens { (format!("{tokens:.0}")) } }
}
