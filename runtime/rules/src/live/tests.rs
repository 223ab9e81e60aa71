//! Policy decisions through the ports: how rules and defaults combine, and the effect of replacing the policy.

use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::call::PolicyDecision::{self, Allow, Ask, Deny};
use anthill_contracts::ports::tool::EffectClass::{self, IdempotentWrite, Irreversible, Read};
use serde_json::json;

use super::*;
use crate::case::PolicyCase;

const DAY: u64 = 24 * 60 * 60 * 1000;

fn rule(name: &str, decision: &str, keys: &str) -> String {
    format!("[[rules]]\nname = '{name}'\ndecision = '{decision}'\n{keys}\n")
}

fn bundle(policy: &str) -> Bundle {
    Bundle {
        name: "shop".to_owned(),
        policy: Some(policy.to_owned()),
        ..Bundle::default()
    }
}

fn refund(rules: &dyn Rules, effect: EffectClass) -> PolicyRuling {
    let case = PolicyCase {
        tool: "refund".to_owned(),
        effect: Some(effect),
        args: json!({ "amount": 80 }),
        ..PolicyCase::default()
    };
    rules.decide(&case.facts())
}

fn decide(operator: &str, of_bundle: &str, effect: EffectClass) -> PolicyRuling {
    let policy = LivePolicy::new(PolicySettings {
        file: PolicyFile::parse(operator, Author::Operator).expect("valid rules"),
        ..PolicySettings::default()
    });
    refund(&*policy.rules(&bundle(of_bundle)).expect("valid rules"), effect)
}

#[test]
fn strictest_rule_wins_and_defaults_cover_unmatched_writes() {
    let check = |operator: &str, of_bundle: &str, effect, decision: PolicyDecision, rule: Option<&str>| {
        let ruling = decide(operator, of_bundle, effect);
        let found = (ruling.decision, ruling.rule.as_deref());
        assert_eq!(found, (decision, rule), "{operator}\n{of_bundle}");
    };
    let [allow, ask, deny] = ["allow", "ask", "deny"].map(|word| rule(word, word, ""));
    let unmatched =
        rule("big", "deny", "when = 'args.amount > 99'") + &rule("mail", "deny", "tools = ['mail']");
    let closed = "default = 'deny'\n";
    check(&unmatched, "", IdempotentWrite, Allow, None);
    check(&unmatched, "", Irreversible, Ask, None);
    check("default = 'allow'", "", Irreversible, Allow, None);
    check(closed, "", IdempotentWrite, Deny, None);
    check(closed, closed, Read, Allow, None);
    check(
        &format!("{closed}{allow}"),
        "",
        Irreversible,
        Allow,
        Some("allow"),
    );
    check(&format!("{ask}{allow}"), "", Read, Ask, Some("ask"));
    check(&format!("{allow}{deny}{ask}"), "", Read, Deny, Some("deny"));
    check(&allow, &ask, IdempotentWrite, Ask, Some("bundle:ask"));
    check(&allow, closed, IdempotentWrite, Deny, None);
    check(closed, &ask, IdempotentWrite, Deny, None);
    check(&deny, &ask, IdempotentWrite, Deny, Some("deny"));
    check(&ask, &ask, IdempotentWrite, Ask, Some("ask,bundle:ask"));
    assert_eq!(
        decide("", "", Irreversible),
        PolicyRuling::default_for(Irreversible)
    );
}

#[test]
fn rule_that_cannot_be_evaluated_denies() {
    let operator = rule("any", "allow", "") + &rule("small", "allow", "when = 'args.total < 5'");
    let ruling = decide(&operator, &rule("check", "ask", ""), Read);
    assert_eq!((ruling.decision, ruling.rule.as_deref()), (Deny, Some("small")));
    assert_eq!(
        ruling.message,
        "rule `small` cannot be evaluated: no such key `total`"
    );
}

#[test]
fn ask_rules_combine_to_their_strictest_terms() {
    let operator = rule(
        "a",
        "ask",
        "quorum = 2\nexpires = '30d'\napprovers = ['key x', 'key y', 'key z']\nmessage = 'large'",
    );
    let narrower = rule(
        "b",
        "ask",
        "expires = '9d'\napprovers = ['key w', 'key x', 'key y']\nmessage = 'new'",
    );
    let ruling = decide(&operator, &narrower, Irreversible);
    assert_eq!(
        (ruling.decision, ruling.quorum, ruling.expires),
        (Ask, 2, Millis(9 * DAY))
    );
    assert_eq!(ruling.approvers, ["key x", "key y"]);
    assert_eq!(ruling.message, "large; new");

    let ruling = decide(
        &operator,
        &rule("b", "ask", "approvers = ['key w', 'key x']"),
        Irreversible,
    );
    assert_eq!(ruling.decision, Deny);
    assert!(ruling.message.contains("quorum of 2"), "{}", ruling.message);
}

#[test]
fn bundle_cannot_extend_the_default_expiry() {
    let longer = rule("b", "ask", "expires = '30d'");
    assert_eq!(decide("", &longer, Irreversible).expires, Millis(7 * DAY));
    assert_eq!(
        decide("default = 'ask'", &longer, IdempotentWrite).expires,
        Millis(7 * DAY)
    );
    assert_eq!(decide("", &longer, IdempotentWrite).expires, Millis(30 * DAY));
}

#[test]
fn digest_covers_only_the_deciding_rules() {
    let digest = |text: &str| decide(text, "", Irreversible).digest;
    let first = rule("a", "ask", "");
    let second = rule("b", "ask", "");
    let unrelated = rule("c", "allow", "") + &rule("d", "deny", "when = 'false'");
    assert_eq!(
        digest(&format!("{first}{second}")),
        digest(&format!(
            "default = 'deny'\n{second}# A comment.\n{unrelated}{first}"
        ))
    );
    let edits = [
        "tools = ['refund']",
        "when = 'true'",
        "message = 'why'",
        "quorum = 2",
        "approvers = ['key x']",
        "expires = '1d'",
    ];
    let edited = edits.map(|keys| rule("a", "ask", keys));
    let others = [format!("{first}{second}"), first, second, rule("a", "deny", "")];
    let digests: BTreeSet<Digest> = edited.iter().chain(&others).map(|text| digest(text)).collect();
    assert_eq!(digests.len(), edited.len() + others.len());
}

#[test]
fn existing_rule_handles_see_a_replaced_policy() {
    let policy = LivePolicy::new(PolicySettings::default());
    let rules = policy
        .rules(&bundle(&rule("b", "ask", "tools = ['mail']")))
        .expect("valid rules");
    let acme: TenantId = "acme".parse().expect("a tenant");
    assert!(rules.may_apply("mail") && !rules.may_apply("refund"));
    assert!(!rules.is_draft(&acme) && !policy.allows_self_approval());
    policy.replace(PolicySettings {
        file: PolicyFile::parse(&rule("stop", "deny", ""), Author::Operator).expect("valid rules"),
        self_approval: true,
        draft: false,
        draft_tenants: [acme.clone()].into(),
        draft_safe: ["shop/lookup".to_owned(), "other/fetch".to_owned()].into(),
    });
    assert_eq!(refund(&*rules, Read).decision, Deny);
    assert!(rules.may_apply("refund") && policy.allows_self_approval());
    assert!(rules.is_draft(&acme) && !rules.is_draft(&TenantId::default()));
    assert!(rules.is_safe_in_draft("lookup") && !rules.is_safe_in_draft("fetch"));
}

#[test]
fn compiled_bundle_rules_are_shared_and_the_cache_is_bounded() {
    let policy = LivePolicy::new(PolicySettings::default());
    let compile = |index: usize| policy.compile(&format!("# {index}")).expect("a comment is valid");
    assert!(Arc::ptr_eq(&compile(0), &compile(0)));
    for index in 0..2 * CACHED_MAX {
        compile(index);
    }
    assert_eq!(policy.compiled.lock().expect("no panic").len(), CACHED_MAX);
    let error = policy
        .rules(&bundle(&rule("a", "allow", "")))
        .expect_err("it loosens");
    assert!(error.starts_with("policy.toml:1: rule `a`"), "{error}");
}
