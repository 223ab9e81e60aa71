//! The built-in signals that a node starts with.
//!
//! The built-in provider's strategies are ordinary signals and must earn their ranking. Their measured scores on
//! anthill's own documents serve as a prior of limited weight, so that the first job in a new data directory uses the
//! best known strategy; `knowledge.shipped` turns this off.
//!
//! Plan shapes are not included: a job that requests `auto` gets the documented shape until another one has been
//! contributed for its kind of job and has proved useful.

use anthill_brief::extract::STRATEGIES;
use anthill_contracts::knowledge::signal::{Polarity, SignalBody, Trigger};
use anthill_knowledge::BuiltinSignal;
use anthill_signals::base::{SHIPPED_RUNS_MAX, ShippedMeasurement};
use serde::Deserialize;

/// The measured score of each strategy for each kind of document. A test checks these by repeating the
/// measurements.
const EVIDENCE: &str = include_str!("../shipped/evidence.json");

/// The number of agent runs that each shipped measurement counts as. Evidence from a user's own documents outweighs it
/// within a job or two.
const MEASURED_RUNS: u16 = SHIPPED_RUNS_MAX;

/// The score of one strategy on one kind of document.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StrategyMeasurement {
    /// The strategy, as canonical JSON.
    strategy: String,
    /// The kind of document.
    kind: String,
    /// The number of documents measured.
    documents: u16,
    /// The mean score, in thousandths.
    score_milli: i16,
}

/// Returns the built-in signals. If `measured` is set, they include the shipped measurements.
pub fn builtins(measured: bool) -> Vec<BuiltinSignal> {
    let table: Vec<StrategyMeasurement> = if measured {
        serde_json::from_str(EVIDENCE).expect("a test reads the file that the program is built with")
    } else {
        Vec::new()
    };
    let strategies = STRATEGIES.iter().map(|args| BuiltinSignal {
        measured: gains(&table, args),
        scope: scope("read"),
        polarity: Polarity::Do,
        body: action("extract_strategy", args),
        trigger: Trigger {
            require: [("model_family".to_owned(), "builtin/extract".to_owned())].into(),
            terms: Vec::new(),
        },
        source: "builtin".to_owned(),
    });
    strategies.collect()
}

/// Returns a strategy's gain over the mean of all strategies, for each kind of document.
fn gains(measures: &[StrategyMeasurement], strategy: &str) -> Vec<ShippedMeasurement> {
    let own = measures.iter().filter(|measure| measure.strategy == strategy);
    own.filter(|measure| measure.documents > 0)
        .map(|measure| {
            let alike = measures.iter().filter(|other| other.kind == measure.kind);
            let scores: Vec<i64> = alike.map(|other| i64::from(other.score_milli)).collect();
            let count = i64::try_from(scores.len()).unwrap_or(1).max(1);
            let mean = scores.iter().sum::<i64>() / count;
            ShippedMeasurement {
                scope: scope(&format!("read/{}", measure.kind)),
                runs: MEASURED_RUNS,
                gain_milli: i16::try_from(i64::from(measure.score_milli) - mean).unwrap_or_default(),
            }
        })
        .collect()
}

fn scope(path: &str) -> anthill_contracts::id::ScopePath {
    path.parse().expect("a name of small letters is a scope")
}

fn action(schema: &str, args: &str) -> SignalBody {
    SignalBody::Action {
        schema: schema.to_owned(),
        args: args.to_owned(),
    }
}
