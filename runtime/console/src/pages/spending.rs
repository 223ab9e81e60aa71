//! Spending by day, model and bundle.
#![expect(clippy::cast_precision_loss, reason = "the numbers are only drawn")]

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anthill_contracts::job::budget::Usd;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::inspection::{BundleSpending, SpendingReport};
use anthill_text::humanize::{count, count_with_noun};
use maud::{Html, html};

use crate::layout::PageContent;
use crate::visit::Visit;
use crate::widgets::{empty, render_loaded, section, select, stats, table, tenant_field};

const DAY_MS: u64 = 86_400_000;

/// A sum of costs, ordered by dollars first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CostSum {
    usd_micro: u64,
    tokens: u64,
}

impl CostSum {
    const fn plus(self, row: &BundleSpending) -> Self {
        Self {
            usd_micro: self.usd_micro.saturating_add(row.spent.usd_micro),
            tokens: self.tokens.saturating_add(row.spent.tokens),
        }
    }

    /// Returns this sum as a percentage of `most`, comparing dollars, or tokens if `most` has no dollar cost.
    fn percent_of(self, most: Self) -> f64 {
        if most.usd_micro > 0 {
            100.0 * self.usd_micro as f64 / most.usd_micro as f64
        } else {
            100.0 * self.tokens as f64 / most.tokens.max(1) as f64
        }
    }

    /// Returns the dollar amount, rounded to cents if it is at least one dollar.
    const fn usd(self) -> Usd {
        Usd(if self.usd_micro < 1_000_000 {
            self.usd_micro
        } else {
            self.usd_micro.saturating_add(5000) / 10_000 * 10_000
        })
    }

    fn summary(self) -> String {
        format!("{}, {}", self.usd(), count_with_noun(self.tokens, "token"))
    }
}

pub(super) async fn page(visit: &Visit) -> PageContent {
    let days = match visit.query.get("days") {
        "7" => 7,
        "90" => 90,
        _ => 30,
    };
    let spending = visit.api.get("spending", &[("days", &days.to_string())]).await;
    let content = html! {
        h1 { "Spending" }
        form.filters action="spending" {
            (select("Period", "days", &days.to_string(), [("7", "7 days"), ("30", "30 days"), ("90", "90 days")]))
            (tenant_field(visit, "all").await)
            button { "Show" }
        }
        (render_loaded(&spending, |spending| charts(visit, spending, days)))
        p.muted {
            "Days are in UTC. Removed jobs, calls in flight and the embeddings of lessons count only in the "
            a href="fleet#tenants" { "tenants' totals" } "."
        }
    };
    PageContent::non_live("Spending", content)
}

fn charts(visit: &Visit, spending: &SpendingReport, days: u64) -> Html {
    let is_chosen = |filter: &str, name: &str| ["", name].contains(&visit.query.get(filter));
    let rows: Vec<_> = spending
        .rows
        .iter()
        .filter(|row| is_chosen("model", &row.spent.model) && is_chosen("bundle", &row.bundle))
        .collect();
    let total = rows.iter().copied().fold(CostSum::default(), CostSum::plus);
    html! {
        @if spending.is_incomplete { p.banner { "These sums are too low: there are more jobs than this page can read." } }
        nav.chips aria-label="Filters" { @for filter in ["model", "bundle"] { @if !visit.query.get(filter).is_empty() {
            a href=(visit.link_with_query("spending", &[(filter, "")])) aria-current="true" title="Remove this filter" { (visit.query.get(filter)) " ×" }
        } } }
        @if rows.is_empty() { (empty("No job has called a model in this period.")) } @else {
            (stats(&[("Cost", html! { (total.usd()) }), ("Tokens", html! { (count(total.tokens)) })]))
            (section("By day", daily_chart(&sum_by_name(&rows, |row| date(row.spent.day)), spending.since, days)))
            (section("By model", bar_chart(visit, "Model", sum_by_name(&rows, |row| row.spent.model.clone()), total, "Lost responses and tools")))
            (section("By bundle", bar_chart(visit, "Bundle", sum_by_name(&rows, |row| row.bundle.clone()), total, "None")))
        }
    }
}

fn sum_by_name(rows: &[&BundleSpending], name: fn(&BundleSpending) -> String) -> BTreeMap<String, CostSum> {
    let mut sums = BTreeMap::<_, CostSum>::new();
    for row in rows {
        let sum = sums.entry(name(row)).or_default();
        *sum = sum.plus(row);
    }
    sums
}

fn date(day: Timestamp) -> String {
    day.to_string().chars().take(10).collect()
}

fn daily_chart(sums: &BTreeMap<String, CostSum>, since: Timestamp, days: u64) -> Html {
    let most = sums.values().copied().max().unwrap_or_default();
    let date_at = |index: u64| date(Timestamp(since.0 + index * DAY_MS));
    let stats = html! { @for (day, sum) in sums.iter().rev() { tr { td { (day) } td.number { (sum.usd()) } td.number { (count(sum.tokens)) } } } };
    html! {
        figure.card {
            figcaption.muted { "Highest: " (most.summary()) }
            svg.columns viewBox={ "0 0 " (days * 10) " 100" } preserveAspectRatio="none" role="img" aria-label="Spending by day; the figures are in the table below" {
                @for index in 0..days { @if let Some(sum) = sums.get(&date_at(index)) {
                    @let height = sum.percent_of(most).max(1.0);
                    rect x=(index * 10 + 1) y=(100.0 - height) width="8" height=(height) { title { (date_at(index)) ": " (sum.summary()) } }
                } }
            }
            div.axis { span { (date_at(0)) } span { (date_at(days - 1)) } }
        }
        details { summary { "Figures" } (table(&["Day", "#Cost", "#Tokens"], stats, "")) }
    }
}

/// Renders the sums in descending order. Each name links to the page with that filter.
fn bar_chart(
    visit: &Visit,
    heading: &str,
    sums: BTreeMap<String, CostSum>,
    total: CostSum,
    unnamed: &str,
) -> Html {
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, sum)| Reverse(*sum));
    let rows = html! { @for (name, sum) in &sums { tr {
        td.main { @if name.is_empty() { span.muted { (unnamed) } } @else { a href=(visit.link_with_query("spending", &[(&heading.to_lowercase(), name)])) { (name) } } }
        td.bar { svg.treated viewBox="0 0 100 10" preserveAspectRatio="none" aria-hidden="true" { rect width=(sum.percent_of(total)) height="10" {} } }
        td.number { (sum.usd()) }
        td.number { (count(sum.tokens)) }
    } } };
    table(&[heading, "Share", "#Cost", "#Tokens"], rows, "")
}
