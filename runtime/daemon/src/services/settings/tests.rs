//! Differences in limits and prices are named, and those in the size of a machine are not.

use super::*;

#[test]
fn nodes_with_other_limits_or_prices_are_named() {
    let cards = |third: &str, imported: Option<&PriceTable>| {
        let third = hashes(&toml::from_str(third).expect("a configuration"), imported);
        let usual = hashes(&Config::default(), None);
        let settings = [usual.clone(), usual, third, SettingHashes::new()];
        let cards = (1..).zip(["a", "b", "c", "starting"]).zip(settings);
        let card = |((number, name), settings): ((u128, &str), SettingHashes)| {
            let name = name.to_owned();
            (
                NodeId::new(1, number),
                NodeCard {
                    name,
                    settings,
                    ..NodeCard::default()
                },
            )
        };
        cards.map(card).collect::<BTreeMap<_, _>>()
    };
    assert_eq!(
        drift_warning(&cards("serve = { jobs_max = 3, agents_max = 3 }", None)),
        None
    );
    let other = cards("serve.tenants.web.jobs_max = 3", Some(PriceTable::built_in()));
    assert_eq!(differing_keys(&other), ["price tables", "serve.tenants"]);
    let text = drift_warning(&other).expect("they differ");
    assert!(text.contains("(`a`, `b` versus `c`)"), "{text}");
}
