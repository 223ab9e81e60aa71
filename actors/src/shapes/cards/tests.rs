//! Tests that admission gates take precedence over similarity.

use anthill_contracts::job::shape::Sensitivity;

use super::*;

fn card(name: &str, description: &str, sensitivity: Sensitivity) -> RoleCard {
    let role = RoleSpec {
        description: description.to_owned(),
        card: Some(Card {
            sensitivity,
            ..Card::default()
        }),
        ..RoleSpec::default()
    };
    RoleCard::new(name, &Arc::new(role), "1")
}

#[test]
fn most_similar_eligible_role_is_admitted() {
    let cards = [
        card("cook", "Bakes bread.", Sensitivity::Restricted),
        card("near", "Translates contracts.", Sensitivity::Restricted),
        card("open", "Translates German contracts.", Sensitivity::Public),
        card("down", "Translates German contracts.", Sensitivity::Restricted),
    ];
    let needs = Needs {
        about: "translating a German contract".to_owned(),
        ..Needs::default()
    };
    let list = shortlist(&cards, None, &needs, |card| {
        (card.name == "down").then(|| "health".to_owned())
    });
    let admitted: Vec<&str> = list.admitted.iter().map(|card| card.label.as_str()).collect();
    let rejected = list.rejected.iter();
    let rejected: Vec<_> = rejected
        .map(|(card, why)| (card.name.as_str(), &why[..6]))
        .collect();
    assert_eq!(admitted, ["near@1"]);
    assert_eq!(
        rejected,
        [("open", "policy"), ("down", "health"), ("cook", "simila")]
    );
}
