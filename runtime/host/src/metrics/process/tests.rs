//! Tests of parsing `/proc/self/stat` with a process name that looks like further fields.

use super::*;

#[test]
fn stat_fields_are_parsed_after_the_process_name() {
    let ticks = clock_ticks_per_second();
    let user = 3 * ticks;
    let system = 2 * ticks;
    let started = 7 * ticks;
    let stat = format!(
        "4711 (ant) hill) S 1 4711 4711 0 -1 4194560 900 0 0 0 {user} {system} 0 0 20 0 12 0 {started} 99999 25 184467\n"
    );
    let found = parse_stat(&stat, 1000.0).map(|figures| figures.map(|(_, value)| value.to_string()));
    let memory = (25 * page_size()).to_string();
    assert_eq!(found, Some(["5", "12", "1007", &memory].map(str::to_owned)));
    assert!(parse_stat("4711 (anthill) S 1", 0.0).is_none());
}
