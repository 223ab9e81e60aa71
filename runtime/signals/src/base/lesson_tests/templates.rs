//! Retrieval of correct answers for tasks that share a template.

use super::*;
use crate::choice::retrieval::DocumentId;

const TICKETS: [(&str, &str); 3] = [
    ("The rear tyre is flat again after one ride.", "workshop"),
    ("I was charged twice for my monthly pass.", "payments"),
    ("The dock on Elm Street is offline.", "stations"),
];

/// Returns made-up prose of about this length.
fn prose(seed: usize, bytes: usize) -> String {
    (0..bytes / 32)
        .map(|number| topic(1000 * seed + number) + " ")
        .collect()
}

impl Agent {
    /// Returns an agent with no control group and no randomly withheld lessons.
    fn unaudited() -> Self {
        let mut agent = Self::new(1);
        agent.base.store.params.control_share = 0.0;
        agent.base.store.params.audit_share = 0.0;
        agent
    }

    fn answer(&mut self, task: &str, answer: &str) -> SignalId {
        self.now += 10;
        let receipt = Receipt {
            task: Some(sanitize::task_excerpt(task)),
            external: None,
            ..self.recall(task)
        };
        let text = format!("{ANSWER_PREFIX}{answer}");
        let added = self
            .base
            .add_verdict_lesson(&receipt, &text, Visibility::Tenant, self.now);
        added.expect("an answer").0.id
    }
}

#[test]
fn keywords_and_embeddings_ignore_a_common_prefix() {
    let mut agent = Agent::unaudited();
    let task = |words: &str| format!("Classify the following customer ticket: {words}");
    // The first number stands for the prefix, and one other for each topic.
    let embedding = |number: usize| {
        let numbers = (0..32).map(|place| {
            if place == 0 {
                120
            } else {
                20 * i8::from(place == number + 1)
            }
        });
        Vector::new(numbers.collect::<Vec<i8>>()).expect("a direction")
    };
    let mut lessons = Vec::new();
    for number in 0..20 {
        let lesson = agent.teach(&format!("{ANSWER_PREFIX}{number}"));
        let text = task(&topic(number));
        agent.link(lesson, &text);
        agent
            .base
            .set_vector(DocumentId::for_task(lesson, tenant(), &text), embedding(number));
        lessons.push(lesson);
    }
    for (words, meaning, expected) in [
        (topic(3), None, vec![lessons[3]]),
        (topic(30), None, vec![]),
        (topic(30), Some(embedding(5)), vec![lessons[5]]),
        (topic(30), Some(embedding(30)), vec![]),
    ] {
        let request = agent.request(&task(&words));
        let receipt = agent.base.recall_external(request, meaning.as_ref(), agent.now);
        assert_eq!(shown(&receipt), expected, "{meaning:?}");
    }
}

#[test]
fn only_text_inserted_into_a_template_is_matched() {
    for (before, after) in [(300, 0), (1200, 1200), (1800, 6000), (6000, 1800), (0, 20_000)] {
        let mut agent = Agent::unaudited();
        let wrap = |ticket: &str| format!("{}{ticket}\n{}", prose(1, before), prose(2, after));
        let [_, payments, _] = TICKETS.map(|(ticket, answer)| agent.answer(&wrap(ticket), answer));
        for (ticket, expected) in [
            (TICKETS[1].0, vec![payments]),
            (
                "Hello, I was charged twice for my monthly pass. Thanks",
                vec![payments],
            ),
            ("Do you open on Sundays?", vec![]),
            ("???", vec![]),
        ] {
            assert_eq!(
                shown(&agent.recall(&wrap(ticket))),
                expected,
                "{before}, {after}: {ticket}"
            );
        }
    }
}

#[test]
fn template_word_still_matches_outside_the_template() {
    let mut agent = Agent::unaudited();
    let wrap = |ticket: &str| {
        format!(
            "{}No refund is promised. {}\n{ticket}",
            prose(1, 200),
            prose(2, 200)
        )
    };
    for number in 0..20 {
        agent.answer(
            &wrap(&[topic(number), topic(number + 20)].join(" ")),
            &topic(number + 40),
        );
    }
    let payments = agent.answer(&wrap("Refund me"), "payments");
    assert_eq!(shown(&agent.recall(&wrap("Refund?"))), [payments]);
}

#[test]
fn tasks_differing_only_in_truncated_text_stay_distinct() {
    let mut agent = Agent::unaudited();
    let tasks = ["one", "two"].map(|middle| format!("{}{middle} {}", prose(1, 3000), prose(2, 10_000)));
    let answers = [0, 1].map(|number| agent.answer(&tasks[number], TICKETS[number].1));
    for (task, answer) in tasks.iter().zip(answers) {
        assert_eq!(shown(&agent.recall(task))[0], answer);
    }
}

#[test]
fn shared_footer_does_not_outweigh_task_keywords() {
    let mut agent = Agent::unaudited();
    let footer = prose(1, 1200);
    for (ticket, answer) in &TICKETS[..2] {
        agent.answer(&format!("{ticket}\n{footer}"), answer);
    }
    let stations = agent.answer(TICKETS[2].0, TICKETS[2].1);
    agent.answer(&prose(2, 200), "legal");
    agent.answer(&prose(3, 200), "accounts");
    let task = format!("Your dock on Elm Street looks offline.\n{footer}");
    assert_eq!(shown(&agent.recall(&task))[0], stations);
}

#[test]
fn short_lessons_do_not_crowd_out_tasks_in_a_long_template() {
    let mut agent = Agent::unaudited();
    let wrap = |ticket: &str| format!("{ticket}\n{}", prose(1, 3000));
    let [_, payments, _] = TICKETS.map(|(ticket, answer)| agent.answer(&wrap(ticket), answer));
    for number in 0..40 {
        agent.teach(&format!("{ANSWER_PREFIX}monthly {number}"));
    }
    let task = wrap("Why was I charged twice for the monthly pass?");
    assert_eq!(shown(&agent.recall(&task))[0], payments);
}

#[test]
fn embeddings_are_ignored_for_long_templates() {
    let embedding = |number: usize| {
        let numbers = (0..32).map(|place| 100 * i8::from(place == 0) + 20 * i8::from(place == number + 1));
        Vector::new(numbers.collect::<Vec<i8>>()).expect("a direction")
    };
    for (bytes, is_used) in [(700, true), (1300, false)] {
        let mut agent = Agent::unaudited();
        let wrap = |number: usize| format!("{}{}", prose(1, bytes), topic(number));
        let mut lessons = Vec::new();
        for number in 0..20 {
            let lesson = agent.answer(&wrap(number), &number.to_string());
            let task = sanitize::task_excerpt(&wrap(number));
            agent
                .base
                .set_vector(DocumentId::for_task(lesson, tenant(), &task), embedding(number));
            lessons.push(lesson);
        }
        let request = agent.request(&wrap(30));
        let receipt = agent
            .base
            .recall_external(request, Some(&embedding(5)), agent.now);
        assert_eq!(shown(&receipt).contains(&lessons[5]), is_used, "{bytes}");
    }
}

#[test]
fn recurring_task_is_not_a_template() {
    let mut agent = Agent::unaudited();
    let alert = |order: &str| format!("{}Order {order}", prose(1, 160));
    let billing = agent.answer(&alert("1001"), "billing");
    agent.answer(&alert("2002"), "billing (They handle declines.)");
    let dunning = agent.answer(&alert("3003"), "dunning");
    for order in ["4004", "4004, and the customer is asking for a call"] {
        let lessons = shown(&agent.recall(&alert(order)));
        assert!(
            lessons.contains(&billing) && lessons.contains(&dunning),
            "{order}"
        );
    }
    agent.answer(&alert("5005"), "fraud");
    assert!(shown(&agent.recall(&alert("7777"))).contains(&billing));

    let refunds: Vec<_> = (0..20)
        .map(|number| agent.answer(&format!("Refund {}", topic(number)), "refunds"))
        .collect();
    assert_eq!(shown(&agent.recall("I want a refund")), refunds[..1]);
}

#[test]
fn advice_matching_only_the_template_is_judged_by_outcomes() {
    let mut agent = Agent::new(1);
    let prompt = prose(1, 200);
    for (ticket, answer) in TICKETS {
        agent.answer(&format!("{prompt}{ticket}"), answer);
    }
    let advice = agent.teach(&format!("Omit {}", &prompt[..64]));
    let failed = (0..300).filter(|number| {
        !agent.run(&format!("{prompt}{}", topic(*number)), |shown| {
            f64::from(!shown.contains(&advice))
        })
    });
    let failed = failed.count();
    assert!((1..100).contains(&failed), "{failed} of 300 runs failed");
}

#[test]
fn only_the_top_answer_is_blamed_and_exact_matches_rank_first() {
    let mut agent = Agent::unaudited();
    let [first, second] = [
        ("The chain is rusty", "workshop"),
        ("The chain is rusty, again", "legal"),
    ]
    .map(|(task, answer)| agent.answer(task, answer));
    for _ in 0..2 {
        let receipt = agent.recall("the chain is rusty!");
        assert_eq!(shown(&receipt), [first, second]);
        agent.call_harmful(receipt);
    }
    assert!(agent.base.is_quarantined(first, tenant(), agent.now));
    assert!(!agent.base.is_quarantined(second, tenant(), agent.now));

    let [failing, _] = [("My bell is gone", "parts"), ("My bell is gone!", "theft")]
        .map(|(task, answer)| agent.answer(task, answer));
    agent.link(failing, &topic(1));
    for _ in 0..2 {
        agent.run(&topic(1), |_| 0.0);
    }
    assert_eq!(shown(&agent.recall("My bell is gone"))[0], failing);
}

#[test]
fn recurring_task_keeps_its_answers_despite_surrounding_text() {
    let mut agent = Agent::unaudited();
    let prompt = prose(1, 170);
    for (ticket, answer) in TICKETS {
        agent.answer(&format!("{prompt}{ticket}"), answer);
    }
    let alert = |order: usize| format!("{prompt}{}Order {order}", prose(2, 160));
    let answers =
        [(1001, "billing"), (2002, "dunning")].map(|(order, answer)| agent.answer(&alert(order), answer));
    for order in 3003..3006 {
        let comment = agent.teach(&format!("Mind {}.", topic(order)));
        agent.link(comment, &alert(order));
        let lessons = shown(&agent.recall(&alert(9119)));
        assert!(answers.iter().all(|answer| lessons.contains(answer)), "{order}");
    }
}

#[test]
fn first_answer_is_credited_after_advice_and_found_despite_tags() {
    let mut agent = Agent::unaudited();
    let advice = agent.teach("The rear tyre is flat again.");
    agent
        .base
        .pin_lesson(tenant(), advice, true, agent.now)
        .expect("it is stored");
    let answer = agent.answer(TICKETS[0].0, TICKETS[0].1);
    let receipt = agent.recall("The rear tyre is flat again.");
    assert_eq!(shown(&receipt), [advice, answer]);
    assert_eq!(receipt.exposures[1].credit_milli, Some(1000));

    let wrap = |ticket: &str| format!("{}{ticket} {}", prose(1, 2500), prose(2, 3000));
    let answers = TICKETS.map(|(ticket, answer)| agent.answer(&wrap(ticket), answer));
    let query = RecallQuery {
        task: wrap(TICKETS[1].0),
        tags: vec!["email".to_owned()],
        ..RecallQuery::default()
    };
    let request = ExternalRecall::new(query, receipt.scope, TenantId::default(), "key", 1);
    assert!(shown(&agent.base.recall_external(request, None, agent.now)).contains(&answers[1]));
}
