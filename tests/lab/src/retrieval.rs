//! Retrieval experiment on texts that need no human relevance labels: manual pages, queried by their one-line
//! summaries.
//!
//! The page itself has relevance 3, and each page in its SEE ALSO section has relevance 1. Queries run against the
//! signal index; pages are a hundred times longer than signals, which tests its limits. A second part splits the pages
//! into signal-sized texts and times the whole read path with 10 000 of them. Its queries are summaries and the first 2
//! KiB of pages. Most of that text is indexed, so every term matches, which is the worst case for a query of that size.
//! The ranking quality of long queries is measured with other, unindexed text; see [`Cut`].

mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, SIGNAL_TEXT_BYTES_MAX, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_signals::choice::retrieval::{SearchQuery, SignalIndex, SnapshotMask};
use anthill_signals::facts::visibility::Audience;
use anthill_signals::params::Params;

use super::{Progress, Report, Target, WorldPatch};

pub use pages::{Page, page_of};

/// Questions that are asked.
const QUERIES_MAX: usize = 1000;
/// Signals at which the read path is timed.
const SIGNALS: usize = 10_000;
/// Bytes of a long task's text.
const LONG_BYTES: usize = 2048;
/// What finding the page itself gains, of grade 3: 2^grade - 1.
const OWN: f64 = 7.0;
/// What finding one of grade 1 gains.
const ALSO: f64 = 1.0;
/// Rounds of the timing.
const ROUNDS: usize = 5;
/// Places of a ranking that count.
const PLACES: usize = 10;

/// Runs the experiment on these pages. `mono` tells the time since some moment; it is asked around each question.
///
/// Pages that share a name or a one line with an earlier one are left out, for no ranking could tell them apart.
pub fn run(
    patch: &WorldPatch,
    pages: &[Page],
    progress: Progress<'_>,
    mono: &dyn Fn() -> Duration,
) -> Report {
    let mut report = Report::new("retrieval", patch.clone(), 1);
    let pages = distinct(pages);
    let mut asked = pages.clone();
    asked.sort_by_key(|page| id_of("query", &page.name));
    asked.truncate(QUERIES_MAX);
    report.figure("pages", pages.len() as f64);
    report.figure("queries", asked.len() as f64);
    ranking(&pages, &asked, &mut report);
    progress(1, 2);
    let cut = Cut::of(&pages, SIGNALS);
    timing(&cut.index, &asked, mono, &mut report);
    cut.long_texts(&asked, &mut report);
    report.figure(
        "signals",
        cut.pages.values().map(|(signals, _)| signals.len() as f64).sum(),
    );
    progress(2, 2);
    for (name, target) in [
        ("ndcg_at_10", Target::AtLeast(0.66)),
        ("p99_ms", Target::AtMost(1.0)),
        ("p99_long_ms", Target::AtMost(1.0)),
    ] {
        report.target(name, target);
    }
    report
}

fn distinct(pages: &[Page]) -> Vec<&Page> {
    let mut names = BTreeSet::new();
    let mut lines = BTreeSet::new();
    let mut is_new =
        |page: &Page| names.insert(page.name.clone()) && lines.insert(page.one_line.to_lowercase());
    pages.iter().filter(|page| is_new(page)).collect()
}

fn id_of(kind: &str, name: &str) -> SignalId {
    SignalId::of_parts(&[kind.as_bytes(), name.as_bytes()])
}

fn scope() -> ScopePath {
    "read".parse().expect("one name is a scope")
}

fn signal(id: SignalId, text: &str) -> Arc<Signal> {
    Arc::new(Signal {
        id,
        scope: scope(),
        polarity: Polarity::Do,
        tokens: u16::try_from(text.len() / 4 + 1).unwrap_or(u16::MAX),
        body: SignalBody::Text {
            text: text.to_owned(),
        },
        trigger: Trigger::default(),
        parents: Vec::new(),
        author: FactOrigin::BUILTIN,
        born_in: None,
        created: Timestamp(0),
        bundle: BundleClass::default(),
        share: Visibility::Public,
        source: String::new(),
    })
}

fn ask(index: &SignalIndex, text: &str) -> Vec<(SignalId, f64)> {
    index.candidates(
        &SearchQuery {
            scope: &scope(),
            text,
            vector: None,
            state: &BTreeMap::new(),
            audience: Audience {
                node: 0,
                tenants: &BTreeSet::new(),
                groups: &BTreeSet::new(),
            },
            schemas: &[],
            reads_text: true,
        },
        &SnapshotMask::default(),
        &|_| true,
    )
}

/// How well pages are found by their one line.
fn ranking(pages: &[&Page], asked: &[&Page], report: &mut Report) {
    // The threshold is meant for texts of a lesson's size. Here only the order counts.
    let mut index = SignalIndex::new(&Params {
        relevance_min: 0.0,
        ..Params::default()
    });
    for page in pages {
        index.insert(&signal(id_of("page", &page.name), &page.body), Box::default());
    }
    let known: BTreeSet<&str> = pages.iter().map(|page| page.name.as_str()).collect();
    let mut ndcg = Vec::new();
    let mut first = Vec::new();
    let mut among = Vec::new();
    for page in asked {
        let own = id_of("page", &page.name);
        let also = page.see_also.iter().filter(|name| known.contains(name.as_str()));
        let mut gains: BTreeMap<SignalId, f64> = also.map(|name| (id_of("page", name), ALSO)).collect();
        gains.insert(own, OWN);
        let found: Vec<SignalId> = ask(&index, &page.one_line)
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        let place = found.iter().position(|id| *id == own);
        first.push(f64::from(u8::from(place == Some(0))));
        among.push(f64::from(u8::from(place.is_some_and(|place| place < PLACES))));
        ndcg.push(normalised_gain(&found, &gains));
    }
    report.mean("ndcg_at_10", &ndcg);
    report.mean("recall_at_1", &first);
    report.mean("recall_at_10", &among);
}

/// Normalised discounted cumulative gain (Jaervelin and Kekaelaeinen 2002); what has no gain here has none.
fn normalised_gain(found: &[SignalId], gains: &BTreeMap<SignalId, f64>) -> f64 {
    let discounted = |gains: &mut dyn Iterator<Item = f64>| -> f64 {
        let discounts = (2..).map(|place: u32| 1.0 / f64::from(place).log2());
        let places = discounts.zip(gains).take(PLACES);
        places.map(|(discount, gain)| discount * gain).sum()
    };
    let mut ideal: Vec<f64> = gains.values().copied().collect();
    ideal.sort_by(|a, b| b.total_cmp(a));
    let mut gained = found.iter().map(|id| gains.get(id).copied().unwrap_or(0.0));
    discounted(&mut gained) / discounted(&mut ideal.into_iter())
}

/// The pages cut into texts of a signal's size, one of each page in turn, until there are enough.
struct Cut<'a> {
    index: SignalIndex,
    /// By the name of a page: what of it has become signals, and what has not.
    pages: BTreeMap<&'a str, (Vec<SignalId>, &'a str)>,
}

impl<'a> Cut<'a> {
    fn of(pages: &[&'a Page], signals_max: usize) -> Self {
        let mut index = SignalIndex::new(&Params::default());
        let mut pages: BTreeMap<&str, (Vec<SignalId>, &str)> = pages
            .iter()
            .map(|page| (page.name.as_str(), (Vec::new(), page.body.as_str())))
            .collect();
        let mut count = 0;
        while count < signals_max && pages.values().any(|(_, rest)| !rest.is_empty()) {
            for (name, (signals, rest)) in &mut pages {
                if rest.is_empty() || count == signals_max {
                    continue;
                }
                // Sizes differ, as those of real signals do.
                let wanted = SIGNAL_TEXT_BYTES_MAX / (1 + usize::from(id_of(name, rest).as_bytes()[0] % 4));
                let (text, more) = rest.split_at(rest.floor_char_boundary(wanted));
                let id = id_of(name, text);
                index.insert(&signal(id, text), Box::default());
                count += 1;
                signals.push(id);
                *rest = more;
            }
        }
        Self { index, pages }
    }

    /// How well long texts find the signals of the page that they are taken from.
    /// None of the text that is asked has become a signal; pages that have no such text are not asked for.
    fn long_texts(&self, asked: &[&Page], report: &mut Report) {
        let mut ndcg = Vec::new();
        for page in asked {
            let (signals, rest) = &self.pages[page.name.as_str()];
            if signals.is_empty() || rest.len() < LONG_BYTES {
                continue;
            }
            let gains = signals.iter().map(|id| (*id, ALSO)).collect();
            let found: Vec<SignalId> = ask(&self.index, beginning(rest))
                .into_iter()
                .map(|(id, _)| id)
                .collect();
            ndcg.push(normalised_gain(&found, &gains));
        }
        if !ndcg.is_empty() {
            report.mean("ndcg_long_at_10", &ndcg);
        }
    }
}

/// As much of a page as a long task says.
fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(LONG_BYTES)]
}

/// Times the whole read path, question by question. The least of some rounds counts, for what else runs on the core is
/// none of its cost.
fn timing(index: &SignalIndex, asked: &[&Page], mono: &dyn Fn() -> Duration, report: &mut Report) {
    let short: Vec<&str> = asked.iter().map(|page| page.one_line.as_str()).collect();
    let long: Vec<&str> = asked.iter().map(|page| beginning(&page.body)).collect();
    for (name, texts) in [("", short), ("_long", long)] {
        let mut times = vec![Duration::MAX; texts.len()];
        for _ in 0..ROUNDS {
            for (text, least) in texts.iter().zip(&mut times) {
                let before = mono();
                let found = ask(index, text);
                *least = mono().saturating_sub(before).min(*least);
                std::hint::black_box(found);
            }
        }
        times.sort_unstable();
        let at = |share: usize| {
            times
                .get(times.len() * share / 100)
                .map_or(0.0, |time| time.as_secs_f64() * 1000.0)
        };
        report.figure(&format!("p50{name}_ms"), at(50));
        report.figure(&format!("p99{name}_ms"), at(99));
    }
}

#[cfg(test)]
mod tests;
