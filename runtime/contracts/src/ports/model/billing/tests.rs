//! Tests that costs depend on caching and the price tier, and that the highest rates are an upper bound.

use super::{Price, Rates, Usage};

const fn rates([input, output, cache_read, cache_write]: [u64; 4]) -> Rates {
    Rates {
        input,
        output,
        cache_read,
        cache_write,
    }
}

const SHORT: Rates = rates([2_000_000, 10_000_000, 100_000, 2_500_000]);
const LONG: Rates = rates([4_000_000, 15_000_000, 200_000, 5_000_000]);

fn cost(price: Price, [tokens_in, cached_in, cache_written, tokens_out]: [u64; 4]) -> u64 {
    price.at(tokens_in).cost_of(&Usage {
        tokens_in,
        cached_in,
        cache_written,
        tokens_out,
    })
}

#[test]
fn each_token_is_charged_at_one_rate() {
    let price = Price {
        rates: SHORT,
        long: Some((30_000, LONG)),
    };
    for (usage, expected) in [
        ([30_000, 0, 0, 0], 60_000),
        ([30_000, 30_000, 0, 0], 3_000),
        ([30_000, 0, 30_000, 0], 75_000),
        ([30_000, 10_000, 10_000, 100], 20_000 + 1_000 + 25_000 + 1_000),
        ([30_001, 0, 0, 100], 120_004 + 1_500),
        ([1, 1, 0, 0], 1),
        ([u64::MAX; 4], u64::MAX),
    ] {
        assert_eq!(cost(price, usage), expected, "{usage:?}");
    }
}

#[test]
fn the_highest_rates_bound_every_usage() {
    let tiers = [
        SHORT,
        LONG,
        rates([1, 3, 7_000_001, 0]),
        rates([9_999_999, 0, 1, 1]),
    ];
    for (short, long) in tiers
        .into_iter()
        .flat_map(|short| tiers.map(|long| (short, long)))
    {
        let price = Price {
            rates: short,
            long: Some((6, long)),
        };
        for (bound, tokens) in (0..12).flat_map(|bound| (0..=bound).map(move |tokens| (bound, tokens))) {
            let reserved = price.max_rates(bound).cost(bound, 5);
            for (read, written) in
                (0..=tokens).flat_map(|read| (0..=tokens - read).map(move |written| (read, written)))
            {
                let usage = [tokens, read, written, 5];
                assert!(
                    cost(price, usage) <= reserved,
                    "{price:?} {usage:?} within {bound}"
                );
            }
        }
    }
}
