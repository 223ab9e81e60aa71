//! Cost totals of removed jobs.

use anthill_contracts::job::budget::Amount;

use super::*;
use crate::sqlite::schema;

const HOUR: u64 = 3_600_000;

#[test]
fn full_database_accepts_totals_and_keeps_a_limit() {
    let mut conn = Connection::open_in_memory().expect("a database");
    schema::migrate(&mut conn, 0).expect("the tables");
    let limit = |pages: u32| -> u32 {
        let limited = conn.pragma_update_and_check(None, "max_page_count", pages, |row| row.get(0));
        limited.expect("a number of pages")
    };
    // A limit is never below what the file has.
    let full = limit(1);
    let costs = |hour| (Timestamp(hour * HOUR), TenantId::default(), ModelCosts::default());
    let costs: Vec<HourlyCosts> = (0..100).map(costs).collect();
    add_all(&conn, &costs).expect("they are written");
    assert_eq!(spent_since(&conn, Timestamp(0)).expect("it is read").len(), 100);
    let now = limit(0);
    assert!((full + 1..full + 50).contains(&now), "{now} pages, before {full}");
}

#[test]
fn totals_accumulate_hourly_and_last_for_their_month() {
    // The last hour of February 2026, and the first two of March.
    let hours = [0, 1, 2].map(|hour| Timestamp((20_513 * 24 - 1 + hour) * HOUR));
    let mut conn = Connection::open_in_memory().expect("a database");
    schema::migrate(&mut conn, 0).expect("the tables");
    let [web, shop] = ["web", "shop"].map(|name| name.parse::<TenantId>().expect("a tenant"));
    let check = |removed: (Timestamp, &TenantId), since: Timestamp, expected: [u64; 2]| {
        let known = Amount {
            usd_micro: 5,
            ..Amount::ZERO
        };
        let costs = ModelCosts {
            known,
            ..ModelCosts::default()
        };
        add(&conn, &(removed.0, removed.1.clone(), costs)).expect("it is written");
        let spent = spent_since(&conn, since).expect("it is read");
        let sum = |tenant: &TenantId| {
            let its = spent.iter().filter(|(of, _)| of == tenant);
            its.map(|(_, costs)| costs.known.usd_micro).sum::<u64>()
        };
        assert_eq!([sum(&web), sum(&shop)], expected, "{removed:?} since {since}");
    };
    check((hours[0], &web), hours[0], [5, 0]);
    check((hours[0], &web), hours[0], [10, 0]);
    check((hours[1], &shop), hours[0], [0, 5]);
    check((hours[1], &web), hours[1], [5, 5]);
    check((hours[2], &web), hours[1], [10, 5]);
    check((hours[2], &web), hours[2], [10, 0]);
}
