//! Inline SVG charts of the benefit of knowledge.
#![expect(clippy::cast_precision_loss, reason = "the numbers are only drawn")]

use anthill_api::trend::{ArmTotals, Trend};
use anthill_contracts::knowledge::report::Interval;
use anthill_contracts::ports::clock::Timestamp;
use maud::{Html, html};

use crate::widgets::{table, time};

/// The plotting area within the 460 by 170 view box.
const LEFT: f64 = 62.0;
const WIDTH: f64 = 386.0;
const TOP: f64 = 10.0;
const HEIGHT: f64 = 150.0;

/// The quantity that a chart shows.
pub(super) struct Measure {
    title: &'static str,
    format: fn(f64) -> String,
}

/// The values of the treatment and control groups in one period.
pub(super) struct Point {
    pub(super) at: Timestamp,
    pub(super) treated: Option<f64>,
    pub(super) control: Option<f64>,
}

pub(super) const SCORE: Measure = Measure {
    title: "Score",
    format: |value| format!("{:.0} %", value * 100.0),
};
pub(super) const ADDED_TOKENS: Measure = Measure {
    title: "Added tokens per run",
    format: |value| format!("{value:.0}"),
};
const DOLLARS: Measure = Measure {
    title: "Cost per success",
    format: |value| format!("${value:.*}", if value < 0.1 { 5 } else { 2 }),
};
const TOKENS: Measure = Measure {
    title: "Tokens per success",
    format: |value| format!("{value:.0}"),
};

/// Renders the cost per successful task of recent jobs, if any tasks were scored.
pub(super) fn job_costs(Trend { periods, .. }: &Trend) -> Html {
    let is_priced = periods
        .iter()
        .any(|period| period.treated.usd_micro + period.control.usd_micro > 0);
    let measure = if is_priced { DOLLARS } else { TOKENS };
    let cost = |arm: &ArmTotals| {
        let spent = if is_priced {
            arm.usd_micro as f64 / 1e6
        } else {
            arm.tokens as f64
        };
        (arm.score_milli > 0).then(|| spent * 1000.0 / arm.score_milli as f64)
    };
    let points = periods.iter().map(|period| Point {
        at: period.until,
        treated: cost(&period.treated),
        control: cost(&period.control),
    });
    let rows = html! { @for period in periods { tr {
        td { (time(period.until)) }
        @for arm in [&period.treated, &period.control] {
            td.number { (arm.tasks) }
            td.number { (cost(arm).map_or_else(|| "no data".to_owned(), measure.format)) }
        }
    } } };
    html! { @if !periods.is_empty() { details {
        summary { "Cost per success in jobs" }
        p.muted { "Scored tasks of the newest 1,000 jobs, of all kinds, in periods with equally many tasks." }
        div.pair { (line_chart(&points.collect::<Vec<_>>(), &measure)) div {} }
        (table(&["Until", "#Tasks with lessons", "#Per success", "#Control tasks", "#Per success"], rows, ""))
    } } }
}

/// Renders a line chart with one line each for the treatment and control groups.
pub(super) fn line_chart(periods: &[Point], measure: &Measure) -> Html {
    let series: [(&str, Vec<_>); 2] = [
        ("treated", periods.iter().map(|period| period.treated).collect()),
        ("control", periods.iter().map(|period| period.control).collect()),
    ];
    let highest = series
        .iter()
        .flat_map(|(_, values)| values.iter().flatten().copied())
        .fold(1e-5, f64::max);
    let top = if measure.title == SCORE.title {
        1.0
    } else {
        highest * 1.1
    };
    let point = |index: usize, value: f64| {
        (
            LEFT + WIDTH * (index as f64 + 0.5) / periods.len() as f64,
            TOP + HEIGHT * (1.0 - value / top),
        )
    };
    html! { figure.card {
        figcaption { strong { (measure.title) } span.key.treated { "With lessons" } span.key.control { "Control group" @if series[1].1.iter().all(Option::is_none) { ": no data" } } }
        svg.chart viewBox="0 0 460 170" role="img" aria-label={ (measure.title) " over time; the figures are in the table below" } {
            @for value in [0.0, top / 2.0, top] {
                @let y = point(0, value).1;
                line x1=(LEFT) x2=(LEFT + WIDTH) y1=(y) y2=(y) {}
                text x=(LEFT - 6.0) y=(y + 4.0) text-anchor="end" { ((measure.format)(value)) }
            }
            @for (class, values) in &series { g class=(class) {
                @let points: Vec<_> = values.iter().enumerate().filter_map(|(index, value)| Some((point(index, (*value)?), (*value)?))).collect();
                polyline points=(points.iter().map(|((x, y), _)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ")) {}
                @for ((x, y), value) in &points { circle cx=(x) cy=(y) r="3.5" { title { ((measure.format)(*value)) } } }
            } }
        }
        div.axis { @for period in periods.first().filter(|_| periods.len() > 1).into_iter().chain(periods.last()) { (time(period.at)) } }
    } }
}

/// Renders a gain in percentage points with its 95 % interval.
pub(super) fn gain(gain: Option<&Interval>) -> Html {
    let Some(Interval { mean, low, high }) = gain else {
        return html! { span.muted { "not measured" } };
    };
    let x = |value: f64| 50.0 + value.clamp(-1.0, 1.0) * 47.0;
    html! {
        (format!("{:+.1}", mean * 100.0)) " " small.muted { (format!("{:+.1} to {:+.1}", low * 100.0, high * 100.0)) }
        svg.interval.good[*low > 0.0].bad[*high < 0.0] viewBox="0 0 100 12" aria-hidden="true" {
            path.zero d="M50 0V12" {}
            path d=(format!("M{:.1} 6H{:.1}", x(*low), x(*high))) {}
            circle cx=(format!("{:.1}", x(*mean))) cy="6" r="3" {}
        }
    }
}
