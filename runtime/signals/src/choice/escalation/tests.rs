//! The cheapest escalation order, checked with tables and against all possible orders.

use anthill_contracts::job::spec::RoutingSpec;
use proptest::prelude::*;

use super::*;

const fn tier(success: f64, rejection_rate: f64, cost: f64) -> ModelTier {
    ModelTier {
        success,
        rejection_rate,
        cost,
    }
}

#[test]
fn order_minimizes_cost_per_success() {
    let large = tier(0.95, 0.05, 10.0);
    let cases: [(&str, &[ModelTier], &[usize]); 8] = [
        ("no model", &[], &[]),
        ("one model", &[large], &[0]),
        (
            "it fails every other time and costs a tenth",
            &[tier(0.5, 0.5, 1.0), large],
            &[0, 1],
        ),
        (
            "it nearly always fails, and costs half as much",
            &[tier(0.05, 0.95, 5.0), large],
            &[1],
        ),
        (
            "the middle one is worth it, the small one is not",
            &[tier(0.01, 0.99, 1.0), tier(0.6, 0.4, 2.0), large],
            &[1, 2],
        ),
        (
            "the middle one adds little to the small one",
            &[tier(0.8, 0.2, 1.0), tier(0.3, 0.7, 9.0), large],
            &[0, 2],
        ),
        (
            "what is bad is never refused, so the next one is never asked",
            &[tier(0.9, 0.0, 2.0), tier(0.9, 0.0, 1.0)],
            &[1],
        ),
        (
            "all are free",
            &[tier(0.5, 0.5, 0.0), tier(0.9, 0.1, 0.0)],
            &[0, 1],
        ),
    ];
    for (name, tiers, expected) in cases {
        assert_eq!(cheapest_order(tiers), expected, "{name}");
    }
}

/// Every order from small to large that ends with the last model.
fn orders(count: usize) -> impl Iterator<Item = Vec<usize>> {
    (0..1_usize << (count - 1)).map(move |chosen| {
        let below = (0..count - 1).filter(|place| chosen & (1 << place) != 0);
        below.chain([count - 1]).collect()
    })
}

/// What a success costs, followed through each way in which an order can go.
fn paid(tiers: &[ModelTier], order: &[usize]) -> (f64, f64) {
    let Some((first, rest)) = order.split_first() else {
        return (0.0, 0.0);
    };
    let tier = tiers[*first];
    let (cost, success) = paid(tiers, rest);
    (
        tier.cost + tier.rejection_rate * cost,
        tier.success + tier.rejection_rate * success,
    )
}

fn any_tier() -> impl Strategy<Value = ModelTier> {
    let cost = prop_oneof![Just(0.0), 0.001..1.0, 1.0..1_000.0];
    (0.01..1.0, 0.0..=1.0, cost).prop_map(|(success, seen, cost)| tier(success, seen * (1.0 - success), cost))
}

proptest! {
    #[test]
    fn no_fixed_order_is_cheaper(tiers in prop::collection::vec(any_tier(), 1..=RoutingSpec::MODELS_MAX)) {
        let taken = cheapest_order(&tiers);
        let (cost, success) = paid(&tiers, &taken);
        for order in orders(tiers.len()) {
            let (other_cost, other_success) = paid(&tiers, &order);
            let slack = 1e-9 * (1.0 + other_cost / other_success);
            prop_assert!(
                cost / success <= other_cost / other_success + slack,
                "{taken:?} is dearer than {order:?}"
            );
        }
    }
}
