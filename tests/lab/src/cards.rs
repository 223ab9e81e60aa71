//! Benchmarks role selection among many capability cards: filters, similarity and the choice by outcomes.

use std::sync::Arc;
use std::time::Duration;

use anthill_actors::shapes::advisor::{AdvisorOption, advise};
use anthill_actors::shapes::cards::{RoleCard, shortlist};
use anthill_contracts::job::bundle::RoleSpec;
use anthill_contracts::job::choice::TrackRecord;
use anthill_contracts::job::shape::{Card, Needs};
use anthill_knowledge::similarity::{UNRELATED, Vector, similarities};

use crate::lots::Lots;
use crate::spread::quantile;
use crate::{Report, Target, WorldPatch};

const CARDS: usize = 10_000;
/// The size of the recommended static model's vectors.
const DIMENSIONS: usize = 256;
const QUERIES: usize = 1_000;

/// Returns words of a vocabulary of 5 000, in which a word is as frequent as the inverse of its rank.
fn words(lots: &mut Lots, count: usize) -> Vec<String> {
    (0..count)
        .map(|_| format!("word{:.0}", 5_000_f64.powf(lots.share())))
        .collect()
}

/// Runs the experiment. Each query takes six words from one card, and every other one also demands a tag of it.
pub fn run(patch: &WorldPatch, mono: &dyn Fn() -> Duration) -> Report {
    let mut lots = Lots::of(&[patch.seed.unwrap_or(1)]);
    let mut role = |_| {
        let card = Card {
            tags: words(&mut lots, 3),
            ..Card::default()
        };
        Arc::new(RoleSpec {
            description: words(&mut lots, 20).join(" "),
            card: Some(card),
            ..RoleSpec::default()
        })
    };
    let roles: Vec<Arc<RoleSpec>> = (0..CARDS).map(&mut role).collect();
    let ms_since = |start: Duration| mono().saturating_sub(start).as_secs_f64() * 1e3;
    let start = mono();
    let cards: Vec<RoleCard> = (0..)
        .zip(&roles)
        .map(|(number, role): (u32, _)| RoleCard::new(&format!("role{number}"), role, "1"))
        .collect();
    let mut report = Report::new("cards", patch.clone(), 1);
    report.figure("read_card_us", ms_since(start) * 1e3 / CARDS as f64);
    // A tenth of the roles is unavailable.
    let gate = |card: &RoleCard| card.name.ends_with('0').then(|| "health".to_owned());
    let mut times = Vec::new();
    let mut found = 0.0;
    let mut times_by_meaning = Vec::new();
    let mut found_by_meaning = 0.0;
    let mut vector = |_| {
        Vector::new(
            (0..DIMENSIONS)
                .map(|_| lots.below(256).to_le_bytes()[0].cast_signed())
                .collect::<Vec<_>>(),
        )
        .map(Arc::new)
    };
    let vectors: Vec<Arc<Vector>> = (0..CARDS).filter_map(&mut vector).collect();
    for number in 0..QUERIES {
        let meant_index = lots.below(CARDS) | 1;
        let meant = &cards[meant_index];
        let needs = Needs {
            about: meant
                .role
                .description
                .split(' ')
                .take(6)
                .collect::<Vec<_>>()
                .join(" "),
            tags: meant.card.tags[..number % 2].to_vec(),
            ..Needs::default()
        };
        let start = mono();
        let by_meaning = similarities(&vectors[meant_index], &vectors, &vectors[..UNRELATED.len()]);
        found_by_meaning += f64::from(u8::from(
            shortlist(&cards, Some(by_meaning), &needs, gate).admitted[0].name == meant.name,
        ));
        times_by_meaning.push(ms_since(start));
        let start = mono();
        let list = shortlist(&cards, None, &needs, gate);
        let candidates = list.admitted.iter().map(|card| AdvisorOption {
            name: card.label.clone(),
            record: TrackRecord::default(),
            cost: 0.0,
            estimate: 1.0,
        });
        let advice = advise(&candidates.collect::<Vec<_>>(), "");
        times.push(ms_since(start));
        found += f64::from(u8::from(advice.options[0].name == meant.label));
    }
    times.sort_by(f64::total_cmp);
    report.figure("found_share", found / QUERIES as f64);
    report.figure("p50_ms", quantile(&times, 0.5));
    report.figure("p99_ms", quantile(&times, 0.99));
    times_by_meaning.sort_by(f64::total_cmp);
    report.figure("embedded_found_share", found_by_meaning / QUERIES as f64);
    report.figure("embedded_p50_ms", quantile(&times_by_meaning, 0.5));
    report.target("p99_ms", Target::AtMost(2.0));
    report
}
