//! Conditions have the expected semantics, fail on wrong types, and have a bounded cost.

use std::collections::BTreeSet;
use std::thread;

use cel::parser::Parser;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::case::PolicyCase;

fn compile(source: &str) -> Result<CelCondition, String> {
    CelCondition::compile(source, &mut 4)
}

fn evaluate(source: &str, args: Json) -> Result<bool, String> {
    let mut case: PolicyCase = toml::from_str(
        "tool = 'refund'\nrole = 'clerk'\nbundle = 'shop'\ntenant = 'acme'\nuntrusted = true\n\
         spent = { usd = 1.5, tokens_in = 2, tokens_out = 3, tool_calls = 4, steps = 5, writes = 6 }",
    )
    .expect("a valid case");
    case.args = args;
    compile(source)?.evaluate(&Variables::from_facts(&case.facts()), &mut Fuel::full())
}

#[track_caller]
fn fails(source: &str, args: Json, expected: &str) {
    let error = evaluate(source, args).expect_err(source);
    assert!(error.contains(expected), "{source}: {error}");
}

#[test]
fn every_fact_is_a_variable() {
    for source in [
        "[tenant, bundle, role, tool, effect] == ['acme', 'shop', 'clerk', 'refund', 'idempotent_write']",
        "untrusted && !draft && !undo",
        "spent.usd > 1 && spent.usd < 2 && spent.writes + 1 == 7",
        "[spent.tokens_in, spent.tokens_out, spent.tool_calls, spent.steps] == [2, 3, 4, 5]",
    ] {
        assert_eq!(evaluate(source, json!({})), Ok(true), "{source}");
    }
}

#[test]
fn numbers_of_all_types_compare_by_value() {
    let amounts = [json!(51), json!(50.5), json!(u64::MAX), json!(1e300)];
    let others = [json!(50), json!(50.0), json!(-1), json!(49.99)];
    for (amounts, expected) in [(amounts, true), (others, false)] {
        for amount in amounts {
            for source in ["args.amount > 50", "50.0 < args.amount", "!(args.amount <= 50u)"] {
                let args = json!({ "amount": amount });
                assert_eq!(evaluate(source, args), Ok(expected), "{source} for {amount}");
            }
        }
    }
    assert_eq!(
        evaluate("args.n == 5 && args.n in [5]", json!({ "n": 5.0 })),
        Ok(true)
    );
}

#[test]
fn a_value_of_the_wrong_type_is_an_error() {
    for amount in [json!("80"), json!([80]), json!({ "value": 80 }), json!(true)] {
        for test in ["> 50", "<= 50", "== 80", "!= 80", "in [80, 90]"] {
            fails(
                &format!("args.amount {test}"),
                json!({ "amount": amount }),
                "cannot compare",
            );
        }
    }
    fails("args.amount > 50", json!({ "amount": null }), "cannot compare");
    fails(
        "args.amount in {80: true}",
        json!({ "amount": "80" }),
        "cannot compare",
    );
    fails("args.amount > 50", json!({}), "no such key `amount`");
    fails("args.a > args.b", json!({ "a": "100", "b": "50" }), "double()");
    fails("double(args.a) > 50", json!({ "a": "NaN" }), "NaN");
    fails(
        "args.a.exists(n, n > 50)",
        json!({ "a": [1, "80"] }),
        "cannot compare",
    );
    fails("args.a.matches('x')", json!({ "a": 1 }), "expects a string");
    fails("args.a", json!({ "a": "true" }), "expected a bool, found string");
}

#[test]
fn a_value_that_cannot_be_a_key_is_an_error() {
    evaluate("args.to in {'bob': 1}", json!({ "to": null })).expect_err("null is no key");
    evaluate("args.to in args.map", json!({ "to": ["bob"], "map": {} })).expect_err("a list is no key");
}

/// TOML turns the `\n` of a basic string into a line break before the condition is parsed.
#[test]
fn a_quoted_string_may_contain_a_line_break() {
    assert_eq!(
        evaluate("args.text.contains('\n')", json!({ "text": "a\nb" })),
        Ok(true)
    );
}

#[test]
fn the_standard_functions_and_macros_work() {
    let args = json!({
        "to": "Ann@Example.com", "note": null, "day": "2026-03-01",
        "items": [{ "price": 9.5, "count": 3 }, { "price": 2, "count": 1 }],
    });
    for source in [
        r"args.to.matches('(?i)^\\w+@example\\.com$') && !matches(args.to, 'bob')",
        "args.to.startsWith('Ann') && args.to.endsWith('.com') && args['to'].contains('@')",
        "has(args.to) && !has(args.cc) && has(args.items[0].price) && 'to' in args",
        "args.note == null && args.to != null && type(args.to) == string",
        "args.day > '2026-01-01' && size(args.to + '!') == 16",
        "args.items.exists_one(i, double(i.price) * double(i.count) > 20)",
        "args.items.filter(i, i.count > 1).map(i, i.price) == [9.5]",
        "args.items.all(spent, spent.count > 0) ? args.items.size() == 2 : false",
    ] {
        assert_eq!(evaluate(source, args.clone()), Ok(true), "{source}");
    }
}

#[test]
fn mistakes_are_found_before_evaluation() {
    for (source, expected) in [
        ("amount > 50", "unknown variable `amount`"),
        ("args.a.all(x, true) && x", "unknown variable `x`"),
        ("effect == 'write'", "unknown variant `write`"),
        (
            "effect in ['read', 'irreversable']",
            "unknown variant `irreversable`",
        ),
        ("spent.dollars > 1", "unknown field `spent.dollars`"),
        ("length(args.a) > 1", "unknown function `length`"),
        ("args.a.startsWith()", "unknown function `startsWith`"),
        ("args.a.matches(args.b)", "literal pattern"),
        ("args.a.matches('(')", "unclosed group"),
        (r"args.a.matches('\\w{200}')", "too large"),
        ("Order{id: 1} == args", "message literals"),
        ("args.amount >", "invalid CEL at 1:14"),
        ("", "invalid CEL"),
        (&["tool.matches('a')"; 5].join(" || "), "too many patterns"),
        (&" ".repeat(BYTES_MAX + 1), "longer than 4096 bytes"),
    ] {
        let error = compile(source).expect_err(source);
        assert!(error.contains(expected), "{source}: {error}");
    }
}

/// Actors run on stacks of 2 MiB, and have used a part of theirs.
#[test]
fn nesting_cannot_overflow_the_stack() {
    let check = || {
        for [open, close] in [
            ["[", "]"],
            ["dyn(", ")"],
            ["!-", ""],
            ["", "+1"],
            ["", ".a"],
            ["true?1:", ""],
            ["{1:", "}"],
            ["[1].map(x,", ")"],
        ] {
            let nested = |depth: usize| format!("{}args.n{}", open.repeat(depth), close.repeat(depth));
            let longest = nested((BYTES_MAX - 6) / (open.len() + close.len()));
            assert_eq!(
                compile(&longest).err(),
                Some(rewrite::too_deep_message()),
                "{open}{close}"
            );
            let deepest = (1..30).map(nested).rfind(|source| compile(source).is_ok());
            let result = evaluate(&deepest.expect("one level is allowed"), json!({ "n": 1 }));
            assert!(result.is_err(), "none of these is a bool");
        }
    };
    let thread = thread::Builder::new().stack_size(1280 * 1024).spawn(check);
    thread.expect("a thread").join().expect("the checks pass");
}

#[test]
fn evaluation_stops_at_the_step_limit() {
    let args = json!({ "list": vec![1; 2000], "text": "a".repeat(300_000) });
    let doubling = format!("[args.text]{}.size() > 0", ".map(s, s + s + s + s)".repeat(6));
    for source in [
        "args.list.all(a, args.list.all(b, args.list.all(c, a == c)))",
        "args.list.exists(a, args.list.exists(b, a > b)) || true",
        "args.list.exists(a, 0 in args.list)",
        "args.list.exists(a, args.text.contains('b'))",
        "args.list.exists(a, args.list[0.5] == 1)",
        "args.list.map(a, args).size() > 0",
        "args.text.matches('b')",
        &doubling,
    ] {
        fails(source, args.clone(), "more than 250000 steps");
    }
    let linear =
        "args.list.all(a, a < 5) && size(args.list.map(a, a + 1)) == 2000 && !args.text.contains('b')";
    assert_eq!(evaluate(linear, args), Ok(true));
}

#[test]
fn a_panic_of_the_interpreter_is_an_error() {
    let condition = CelCondition {
        expression: IdedExpr::default(),
        patterns: Vec::new(),
    };
    let result = condition.evaluate(
        &Variables::from_facts(&PolicyCase::default().facts()),
        &mut Fuel::full(),
    );
    assert_eq!(result, Err("the CEL interpreter panicked".to_owned()));
}

#[test]
fn fast_path_agrees_with_the_interpreter() {
    let case = PolicyCase {
        args: json!({ "n": 2, "x": 2.5, "s": "abc", "t": "80", "b": true, "z": null, "l": [2, "abc"], "m": { "n": 1 } }),
        ..PolicyCase::default()
    };
    let facts = case.facts();
    let variables = Variables::from_facts(&facts);
    let operands = "args.n args.x args.s args.t args.b args.z args.l args.l[0] args.l[7] args.m args.m.n args.gone draft spent.usd 2 'ab' null";
    let pairs = operands
        .split(' ')
        .flat_map(|left| operands.split(' ').map(move |right| (left, right)));
    let mut answered = BTreeSet::new();
    let forms =
        "A==B A!=B A<B A>=B A&&B A||B !A||B (A)in(B) (A).startsWith(B) (A).endsWith(B) (A).contains(B)";
    for (left, right) in pairs {
        for form in forms.split(' ') {
            let source = form.replace('A', left).replace('B', right);
            let condition = compile(&source).expect(&source);
            let expected = Fuel::full().burn(|| condition.interpret(&variables));
            let quick = Fuel::full()
                .burn(|| shortcut::try_evaluate(&condition.expression, &variables).ok_or_else(String::new));
            if quick.is_ok() {
                assert_eq!(quick, expected, "{source}");
                answered.insert(form);
            }
        }
    }
    assert_eq!(answered, forms.split(' ').collect());
}

/// Well-typed boolean expressions, mostly without parentheses, so that precedence matters.
fn expressions() -> impl Strategy<Value = String> {
    let number = "(args\\.n|[0-9]|-[1-9]|args\\.l\\[1\\]|size\\(args\\.l\\))";
    let sum = format!("{number}( [-+*] {number}){{0,2}}");
    let leaf = format!("{sum} (<|<=|>|>=|==|!=) {sum}|{sum} in args\\.l|!?has\\(args\\.[nx]\\)|true|false");
    let leaf = prop::string::string_regex(&leaf).expect("a valid pattern");
    leaf.prop_recursive(3, 8, 2, |inner| {
        (inner.clone(), inner, 0..5).prop_map(|(left, right, form)| match form {
            0 => format!("{left} && {right}"),
            1 => format!("{left} || {right}"),
            2 => format!("!({left}) || (({right}))"),
            3 => format!("({left} ? ({right}) : false)"),
            _ => format!("args.l.exists(x, x > 2 && {left}) && {right}"),
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn rewriting_agrees_with_the_standard_parser_and_interpreter(source in expressions(), n in -3..9_i64) {
        let args = json!({ "n": n, "l": [1, 2, 3] });
        let mut context = Context::default();
        let fields = [("n", Value::from(n)), ("l", Value::from(vec![1_i64, 2, 3]))];
        context.add_variable_from_value("args", std::collections::HashMap::from(fields));
        let standard = thread::scope(|scope| {
            let thread = thread::Builder::new().stack_size(32 << 20);
            let parsing = thread.spawn_scoped(scope, || Parser::new().parse(&source).expect("valid CEL"));
            context.resolve(&parsing.expect("a thread").join().expect("it parses"))
        });
        prop_assert_eq!(evaluate(&source, args).map(Value::Bool), Ok(standard.expect("well typed")));
    }
}
