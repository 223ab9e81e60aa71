//! Charts of what knowledge achieves, as inline SVG.
#![expect(clippy::cast_precision_loss, reason = "the numbers are only drawn")]

use anthill_api::trend::{ArmTotals, Trend, TrendPeriod};
use anthill_contracts::knowledge::report::Interval;
use maud::{Markup, html};

use crate::widgets::{empty, table, time};

/// The plotting area within the view box of 460 by 170.
const LEFT: f64 = 62.0;
const WIDTH: f64 = 386.0;
const TOP: f64 = 10.0;
const HEIGHT: f64 = 150.0;

/// A quantity of one group in one period.
struct Measure {
    title: &'static str,
    of: fn(&ArmTotals) -> Option<f64>,
    write: fn(f64) -> String,
}

fn per(amount: u64, divisor: u64) -> Option<f64> {
    (divisor > 0).then(|| amount as f64 / divisor as f64)
}

const SUCCESS: Measure = Measure {
    title: "Success",
    of: |arm| per(arm.score_milli, arm.tasks * 10),
    write: |value| format!("{value:.0} %"),
};
const DOLLARS: Measure = Measure {
    title: "Cost per success",
    of: |arm| per(arm.usd_micro, arm.score_milli * 1000),
    write: |value| format!("${value:.*}", if value < 0.1 { 5 } else { 2 }),
};
const TOKENS: Measure = Measure {
    title: "Tokens per success",
    of: |arm| per(arm.tokens * 1000, arm.score_milli),
    write: |value| format!("{value:.0}"),
};

pub(super) fn trend(Trend { periods }: &Trend) -> Markup {
    if periods.is_empty() {
        return empty("No scored tasks yet. Run a job whose work is checked, and its scores appear here.");
    }
    let is_priced = periods
        .iter()
        .any(|period| period.treated.usd_micro + period.control.usd_micro > 0);
    let measures = [SUCCESS, if is_priced { DOLLARS } else { TOKENS }];
    let rows = html! { @for period in periods { tr {
        td { (time(period.until)) }
        @for arm in [&period.treated, &period.control] {
            td.number { (arm.tasks) }
            @for measure in &measures { td.number { ((measure.of)(arm).map_or_else(|| "no data".to_owned(), measure.write)) } }
        }
    } } };
    html! {
        div.pair { @for measure in &measures { (lines(periods, measure)) } }
        details {
            summary { "Figures" }
            p.muted { "Scored tasks of the newest 1 000 jobs, in periods with equally many tasks. Success is the mean score." }
            (table(&["Until", "#Tasks with lessons", "#Success", "#Per success", "#Control tasks", "#Success", "#Per success"], rows, ""))
        }
    }
}

fn lines(periods: &[TrendPeriod], measure: &Measure) -> Markup {
    let series = |arm: fn(&TrendPeriod) -> &ArmTotals| {
        periods
            .iter()
            .map(|period| (measure.of)(arm(period)))
            .collect::<Vec<_>>()
    };
    let series = [
        ("treated", series(|period| &period.treated)),
        ("control", series(|period| &period.control)),
    ];
    let highest = series
        .iter()
        .flat_map(|(_, values)| values.iter().flatten().copied())
        .fold(1e-5, f64::max);
    let top = if measure.title == SUCCESS.title {
        100.0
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
                text x=(LEFT - 6.0) y=(y + 4.0) text-anchor="end" { ((measure.write)(value)) }
            }
            @for (class, values) in &series { g class=(class) {
                @let points: Vec<_> = values.iter().enumerate().filter_map(|(index, value)| Some((point(index, (*value)?), (*value)?))).collect();
                polyline points=(points.iter().map(|((x, y), _)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ")) {}
                @for ((x, y), value) in &points { circle cx=(x) cy=(y) r="3.5" { title { ((measure.write)(*value)) } } }
            } }
        }
        div.axis { @for period in periods.first().filter(|_| periods.len() > 1).into_iter().chain(periods.last()) { (time(period.until)) } }
    } }
}

/// Renders a gain in percentage points with its 95 % interval.
pub(super) fn gain(gain: Option<&Interval>) -> Markup {
    let Some(Interval { mean, low, high }) = gain else {
        return html! { span.muted { "not measured" } };
    };
    let x = |value: f64| 50.0 + value.clamp(-0.5, 0.5) * 96.0;
    html! {
        (format!("{:+.1}", mean * 100.0)) " " small.muted { (format!("{:+.1} to {:+.1}", low * 100.0, high * 100.0)) }
        svg.interval.good[*low > 0.0].bad[*high < 0.0] viewBox="0 0 100 12" aria-hidden="true" {
            path.zero d="M50 0V12" {}
            path d=(format!("M{:.1} 6H{:.1}", x(*low), x(*high))) {}
            circle cx=(format!("{:.1}", x(*mean))) cy="6" r="3" {}
        }
    }
}
