//! Selection, credit and correction of lessons, as seen by an external agent.

use anthill_contracts::id::{JobId, ReceiptId, TenantId};
use anthill_contracts::knowledge::external::{AcceptedLesson, RecallQuery};
use anthill_contracts::knowledge::recall::INPUT_END;
use anthill_contracts::knowledge::signal::{
    CHECK_SOURCE, EXAMPLE_PREFIX, EvidenceClass, OBJECTION_PREFIX, Polarity, Proposal, ScoredOutcome,
    SelectionReason, SignalBody, TaskExcerpt, Trigger, Visibility,
};
use anthill_contracts::knowledge::verdict::ANSWER_PREFIX;

use super::external::tests::{NOW, base, conclude, conclude_with, outcome, tenant};
use super::*;
use crate::choice::draw::hash_uniform;
use crate::facts::{codec, dedup};

mod templates;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const TASK: &str = "My parcel never reached the warehouse.";
const RULE: &str = "Ask logistics first.";

/// A node, and an agent that works on one kind of task.
struct Agent {
    base: KnowledgeBase,
    tenant: TenantId,
    runs: u128,
    now: u64,
}

/// Returns four made-up words that no other topic shares.
fn topic(number: usize) -> String {
    let mut random = fastrand::Rng::with_seed(number as u64);
    [(); 4]
        .map(|()| (0..7).map(|_| random.lowercase()).collect::<String>())
        .join(" ")
}

impl Agent {
    fn new(node: u64) -> Self {
        Self {
            base: base(node),
            tenant: TenantId::default(),
            runs: u128::from(node) << 32,
            now: NOW,
        }
    }

    /// Returns an agent with a lesson for each of 200 topics, and those lessons.
    fn experienced(node: u64) -> (Self, Vec<SignalId>) {
        let mut agent = Self::new(node);
        let lessons = (0..200)
            .map(|number| agent.teach(&format!("Mind {}.", topic(number))))
            .collect();
        (agent, lessons)
    }

    fn contribute(&mut self, text: &str, change: impl FnOnce(&mut Contribution)) -> ContributionResult {
        self.now += 1;
        let mut contribution = Contribution {
            scope: "work".parse().expect("a scope"),
            proposal: Proposal {
                polarity: Polarity::Do,
                body: SignalBody::Text {
                    text: text.to_owned(),
                },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: "key".to_owned(),
            },
            tenant: FactOrigin::tenant_number(&self.tenant),
            share: Visibility::Tenant,
            born_in: Some(JobId::new(1, 1)),
            bundle: BundleClass::default(),
        };
        change(&mut contribution);
        self.base
            .contribute(&contribution, self.now)
            .expect("the lesson is valid")
    }

    fn teach(&mut self, text: &str) -> SignalId {
        self.contribute(text, |_| {}).signal
    }

    fn link(&mut self, lesson: SignalId, task: &str) {
        self.base
            .link_task(lesson, tenant(), JobId::new(1, 1), task, self.now);
    }

    fn request(&mut self, task: &str) -> ExternalRecall {
        self.runs += 1;
        let query = RecallQuery {
            task: task.to_owned(),
            ..RecallQuery::default()
        };
        ExternalRecall::new(
            query,
            "work".parse().expect("a scope"),
            self.tenant.clone(),
            "key",
            self.runs,
        )
    }

    fn recall(&mut self, task: &str) -> Receipt {
        let request = self.request(task);
        self.base.recall_external(request, None, self.now)
    }

    /// Runs a task that succeeds with the probability that `success` gives its lessons.
    fn run(&mut self, task: &str, success: impl Fn(&[SignalId]) -> f64) -> bool {
        let receipt = self.recall(task);
        let succeeded = hash_uniform(&[&self.runs.to_le_bytes()]) < success(&shown(&receipt));
        conclude(&mut self.base, receipt, succeeded);
        succeeded
    }

    fn call_harmful(&mut self, receipt: Receipt) {
        let harmful = ScoredOutcome {
            class: EvidenceClass::Human,
            harm: true,
            ..outcome(&receipt, false)
        };
        conclude_with(&mut self.base, receipt, harmful);
    }

    /// Returns how many of 100 recalls show a lesson. None gets an outcome.
    fn reach(&mut self, task: &str, lesson: SignalId) -> usize {
        (0..100)
            .filter(|_| shown(&self.recall(task)).contains(&lesson))
            .count()
    }

    fn row(&self, lesson: SignalId) -> SignalRow {
        self.base
            .signal_history(lesson, tenant(), self.now)
            .expect("it is stored")
            .row
    }

    fn pull(&mut self, from: &Self) {
        self.now = from.now;
        let facts = from.base.facts();
        assert_eq!(self.base.import(facts, self.now).rejected, 0);
    }
}

fn shown(receipt: &Receipt) -> Vec<SignalId> {
    receipt
        .exposures
        .iter()
        .filter(|one| one.kept)
        .map(|one| one.signal)
        .collect()
}

#[test]
fn matching_lesson_is_shown_for_years_without_outcomes() {
    let (mut agent, lessons) = Agent::experienced(1);
    assert!((0..100).map(|_| shown(&agent.recall(TASK)).len()).sum::<usize>() < 10);
    agent.link(lessons[0], TASK);
    for _ in 0..24 {
        assert!(agent.reach(TASK, lessons[0]) > 88);
        agent.now += 30 * DAY_MS;
        agent.base.tick(agent.now);
    }
}

#[test]
fn lesson_is_not_blamed_for_unrelated_tasks() {
    let mut agent = Agent::new(1);
    let lesson = agent.teach("Trace a parcel in the warehouse.");
    for number in 0..200 {
        agent.run(&topic(number), |shown| f64::from(shown.is_empty()));
    }
    agent.base.tick(agent.now + VIEW_TTL_MS);
    assert!(agent.reach(TASK, lesson) > 90 && agent.reach(&topic(0), lesson) < 5);
    assert_eq!(agent.base.replica().signal_count(), 1, "no lesson is negated");
}

#[test]
fn harm_quarantines_only_matching_or_pinned_lessons() {
    for (task, is_pinned, is_quarantined) in [
        (TASK, false, true),
        ("I paid twice.", true, true),
        ("I paid twice.", false, false),
    ] {
        let mut agent = Agent::new(1);
        let lesson = agent.teach("Trace a parcel in the warehouse.");
        if is_pinned {
            agent
                .base
                .pin_lesson(tenant(), lesson, true, agent.now)
                .expect("it is stored");
        }
        let receipts: Vec<Receipt> = (0..20).map(|_| agent.recall(task)).collect();
        for receipt in receipts
            .into_iter()
            .filter(|receipt| shown(receipt) == [lesson])
            .take(2)
        {
            agent.call_harmful(receipt);
        }
        assert_eq!(agent.reach(task, lesson), 0, "{task}");
        assert_eq!(
            agent.base.is_quarantined(lesson, tenant(), agent.now),
            is_quarantined
        );
        assert_eq!(agent.reach(TASK, lesson) > 85, !is_quarantined);
    }
}

#[test]
fn harm_ends_a_trial_in_a_running_job() {
    let mut agent = Agent::new(1);
    let lesson = agent.teach(RULE);
    let snapshot = agent.base.snapshot(agent.now);
    let mut incidents = 0;
    for _ in 0..30 {
        let ask = agent.request(TASK).request;
        let receipt = agent.base.recall_at(&snapshot, &ask, None, agent.now);
        if shown(&receipt) == [lesson] {
            incidents += 1;
            agent.call_harmful(receipt);
        }
    }
    assert_eq!(incidents, 2);
}

#[test]
fn tagged_lesson_cannot_be_superseded_for_all_tasks() {
    let mut agent = Agent::new(1);
    let plain = agent.teach(RULE);
    let tagged = agent.contribute("Ask customs first.", |contribution| {
        let require = &mut contribution.proposal.trigger.require;
        require.insert("country".to_owned(), "ch".to_owned());
    });
    let scope = "work".parse().expect("a scope");
    assert!(agent.base.check_correction(plain, &scope, tenant()).is_ok());
    let refusal = agent.base.check_correction(tagged.signal, &scope, tenant());
    assert!(format!("{refusal:?}").contains("requires tags"), "{refusal:?}");
}

#[test]
fn only_the_used_lessons_are_credited() {
    let mut agent = Agent::new(1);
    let [ignored, used] = [
        "A parcel that never reached the warehouse is lost.",
        "Trace the parcel.",
    ]
    .map(|text| agent.teach(text));
    let mut receipt = agent.recall(TASK);
    assert_eq!(shown(&receipt), [ignored, used]);
    receipt.credit_only(&[used]);
    conclude(&mut agent.base, receipt, false);
    assert_eq!([ignored, used].map(|lesson| agent.row(lesson).exposures), [0, 1]);
}

#[test]
fn only_the_misleading_match_is_quarantined() {
    for node in 1..=10 {
        let mut agent = Agent::new(node);
        let [wrong, right] = [
            "A parcel that never reached the warehouse is lost.",
            "Trace a parcel in the warehouse.",
        ]
        .map(|text| agent.teach(text));
        for _ in 0..100 {
            agent.run(TASK, |shown| if shown == [right] { 0.95 } else { 0.05 });
        }
        assert_eq!(agent.row(wrong).state, SignalState::Quarantined, "{node}");
        assert!(agent.reach(TASK, right) > 85, "{node}");
    }
}

#[test]
fn convention_is_discovered_and_replicated() {
    for node in 1..=10 {
        let (mut agent, lessons) = Agent::experienced(node);
        let convention = agent.teach(RULE);
        for number in (0..200).cycle().take(500) {
            agent.run(&topic(number), |shown| {
                0.8 * f64::from(shown.contains(&convention) && shown[0] == lessons[number])
            });
        }
        let mut other = Agent::new(node + 100);
        other.pull(&agent);
        assert!(
            other.reach(TASK, convention) > 85,
            "{node}: {:?}",
            other.row(convention)
        );
        assert_eq!(other.row(convention).state, SignalState::Active, "{node}");
        assert_eq!(agent.base.stats(tenant(), agent.now).signals["quarantined"], 0);
    }
}

#[test]
fn a_changed_convention_replaces_the_old_one() {
    for node in 1..=10 {
        let mut agent = Agent::new(node);
        for text in ["Prefer metric units.", "Prefer imperial units."] {
            let lesson = agent.teach(text);
            let results: Vec<bool> = (0..250)
                .map(|_| agent.run(TASK, |shown| f64::from(shown == [lesson])))
                .collect();
            let late = results[150..].iter().filter(|succeeded| **succeeded).count();
            assert!(late > 80, "{node}, {text}: {late}");
        }
    }
}

#[test]
fn source_task_is_tenant_private_and_erased_with_its_lesson() {
    let (mut agent, _) = Agent::experienced(1);
    let lesson = agent
        .contribute(RULE, |public| public.share = Visibility::Public)
        .signal;
    agent.link(lesson, TASK);
    let mut other = Agent::new(2);
    other.pull(&agent);
    assert!(other.reach("Has the parcel reached a warehouse?", lesson) > 90);
    other.tenant = "other".parse().expect("a tenant");
    assert!(
        (0..50)
            .flat_map(|_| other.recall(TASK).exposures)
            .all(|one| one.credit_milli == Some(0))
    );
    assert!(
        (30..70).contains(&other.reach(RULE, lesson)),
        "another tenant's new lesson has half the reach"
    );
    let has_task = |facts: Vec<Fact>| {
        facts
            .iter()
            .any(|fact| String::from_utf8_lossy(&codec::encode_row(fact).1).contains("parcel"))
    };
    assert!(has_task(agent.base.facts()) && !has_task(agent.base.facts_shared_with(tenant() + 1)));
    let heir = agent.teach("Ask the carrier first.");
    agent
        .base
        .supersede(lesson, heir, tenant(), agent.now)
        .expect("both are lessons");
    agent.base.revoke(
        &Revocation::Signal(lesson),
        TombstoneReason::Erasure,
        tenant(),
        agent.now,
    );
    other.pull(&agent);
    assert!(!has_task(agent.base.facts()) && !has_task(other.base.facts()));
}

#[test]
fn a_running_job_sees_neither_later_tasks_nor_later_conventions() {
    let (mut agent, lessons) = Agent::experienced(1);
    let snapshot = agent.base.snapshot(agent.now);
    let requests: Vec<_> = (0..200).map(|_| agent.request(TASK).request).collect();
    let receipts = |agent: &mut Agent| {
        requests
            .iter()
            .map(|ask| agent.base.recall_at(&snapshot, ask, None, NOW))
            .collect::<Vec<_>>()
    };
    let before = receipts(&mut agent);
    agent.link(lessons[0], TASK);
    agent.link(lessons[0], RULE);
    for number in 0..100 {
        agent.run(&topic(number), |_| 0.5);
    }
    assert_eq!(receipts(&mut agent), before);
}

#[test]
fn a_correction_supersedes_a_lesson_until_it_is_reversed_or_revoked() {
    let (mut agent, _) = Agent::experienced(1);
    let [old, new] =
        ["Separate fields with \",\".", "Separate fields with \";\"."].map(|text| agent.teach(text));
    agent.link(old, TASK);
    for [from, to] in [[old, new], [new, old], [old, new]] {
        agent
            .base
            .supersede(from, to, tenant(), agent.now)
            .expect("both are lessons");
        assert!(agent.reach(TASK, to) > 90 && agent.reach(TASK, from) == 0);
    }
    agent.base.revoke(
        &Revocation::Signal(new),
        TombstoneReason::Quarantine,
        tenant(),
        agent.now,
    );
    assert!(agent.reach(TASK, old) > 90);
}

#[test]
fn reconnected_node_erases_tasks_inherited_by_a_correction() {
    let mut one = Agent::new(1);
    let mut two = Agent::new(2);
    let old = one.teach(RULE);
    let erased = JobId::new(1, 2);
    one.link(old, "Where is my order?");
    one.base.link_task(old, tenant(), erased, TASK, one.now);
    two.pull(&one);
    let new = two.teach("Ask the carrier first.");
    two.base
        .supersede(old, new, tenant(), two.now)
        .expect("both are lessons");
    assert_eq!(two.base.task_count(new, tenant()), 2);
    let teachers = ErasureFilter {
        tenant: None,
        jobs: Some([erased].into()),
        until: None,
    };
    one.now += 10;
    one.base.erase(&teachers, one.now);
    two.pull(&one);
    two.base.erase_inherited_tasks(two.now);
    assert_eq!(
        [old, new].map(|lesson| two.base.task_count(lesson, tenant())),
        [1, 1]
    );
}

#[test]
fn an_unchecked_lesson_has_half_the_reach_until_it_succeeds() {
    let mut agent = Agent::new(1);
    let [old, new] = [
        "Trace the parcel.",
        "A parcel that never reached the warehouse is lost.",
    ]
    .map(|text| agent.teach(text));
    agent.base.mark_unchecked(new, tenant(), agent.now);
    assert!((30..70).contains(&agent.reach(TASK, new)) && agent.reach(TASK, old) > 90);
    for _ in 0..10 {
        agent.run(TASK, |_| 1.0);
    }
    assert!(agent.reach(TASK, new) > 90);
}

#[test]
fn a_writer_whose_lessons_fail_loses_its_reach() {
    let (mut agent, lessons) = Agent::experienced(1);
    for number in 50..200 {
        agent.contribute(&topic(number), |spam| spam.proposal.source = "spammer".to_owned());
    }
    let failures = (0..200)
        .filter(|number| {
            !agent.run(&topic(*number), |shown| {
                f64::from(shown.first() == lessons.get(*number))
            })
        })
        .count();
    assert!((10..45).contains(&failures), "{failures}");
}

#[test]
fn least_useful_learned_lesson_is_evicted_on_all_nodes() {
    let mut agent = Agent::new(1);
    agent.base.store.params.lessons_max = 5;
    let by_person = agent.contribute(RULE, |manual| manual.born_in = None).signal;
    let [pinned, good, unused, bad] = [0, 1, 2, 3].map(|number| agent.teach(&topic(number)));
    agent
        .base
        .pin_lesson(tenant(), pinned, true, agent.now)
        .expect("it is a lesson");
    for number in [1, 3, 3, 3] {
        agent.run(&topic(number), |_| f64::from(number == 1));
    }
    let mut other = Agent::new(2);
    other.pull(&agent);
    let has = |agent: &Agent, id| agent.base.replica().signal(id).is_some();
    agent.teach(&topic(4));
    assert!(!has(&agent, bad) && has(&agent, unused));
    for number in 5..20 {
        agent.teach(&topic(number));
    }
    agent.base.import(other.base.facts(), agent.now);
    other.pull(&agent);
    assert_eq!(agent.base.facts(), other.base.facts());
    assert_eq!(other.base.replica().signal_count(), 5);
    assert!([by_person, pinned, good].into_iter().all(|id| has(&other, id)));
    assert_eq!(agent.teach(&topic(3)), bad);
    assert!(
        agent.reach(&topic(3), bad) > 90,
        "an evicted lesson can be learned again"
    );
}

#[test]
fn format_3_id_and_revocation_cover_only_the_exact_text() {
    let mut facts = Agent::new(1).contribute("Run git branch -d.", |_| {}).facts;
    let Some(Fact::Signal { signal, .. }) = facts.last_mut() else {
        panic!("no signal")
    };
    signal.id = dedup::legacy_id(&signal.scope, signal.polarity, &signal.body);
    let stored = signal.id;
    let mut agent = Agent::new(2);
    agent.base.import(facts, NOW);
    assert_eq!(agent.teach("Run git branch -d."), stored);
    for why in [TombstoneReason::Quarantine, TombstoneReason::Erasure] {
        agent.base.revoke(&Revocation::Signal(stored), why, tenant(), NOW);
        assert_eq!(
            ["Run git branch -d.", "Run git branch -D."]
                .map(|text| agent.contribute(text, |_| {}).is_revoked),
            [true, false]
        );
    }
}

#[test]
fn a_correction_that_adds_a_word_is_shown() {
    let mut agent = Agent::new(1);
    agent.teach("Refund orders within thirty days of delivery.");
    let correction = agent.teach("Refund unopened orders within thirty days of delivery.");
    assert!(agent.reach("Refund my order.", correction) > 90);
}

#[test]
fn closer_matches_do_not_crowd_out_a_convention() {
    for node in 1..=10 {
        let mut agent = Agent::new(node);
        let convention = agent.teach("Give the warehouse of a parcel as a code.");
        for round in 0..2 {
            let successes = (0..150)
                .filter(|_| agent.run(TASK, |shown| f64::from(shown.contains(&convention))))
                .count();
            assert!(successes > 120, "{node}, {round}: {successes}");
            for number in 0..20 {
                agent.teach(&format!("{TASK} {number}"));
            }
        }
    }
}

#[test]
fn more_conventions_than_slots_are_learned_together() {
    for node in 1..=10 {
        let mut agent = Agent::new(node);
        for number in 0..5 {
            agent.teach(&topic(number));
        }
        let results: Vec<bool> = (0..300)
            .map(|_| agent.run(TASK, |shown| f64::from(shown.len() == 5)))
            .collect();
        let late = results[200..].iter().filter(|succeeded| **succeeded).count();
        assert!(late > 75, "{node}: {late}");
    }
}

#[test]
fn small_gain_convention_survives_added_lessons() {
    for node in 1..=10 {
        let mut agent = Agent::new(node);
        let convention = agent.teach(RULE);
        for _ in 0..200 {
            let receipt = agent.recall(TASK);
            let score = if shown(&receipt).is_empty() { 800 } else { 900 };
            agent.base.record_outcome(
                &tests::conclusion(&receipt, score, EvidenceClass::Test),
                agent.now,
            );
        }
        for number in 0..20 {
            agent.teach(&topic(number));
        }
        assert!(
            agent.reach(TASK, convention) > 80,
            "{node}: {:?}",
            agent.row(convention).gain
        );
    }
}

#[test]
fn shared_answer_is_not_found_through_a_private_task() {
    let mut agent = Agent::new(1);
    let text = format!("{ANSWER_PREFIX}logistics");
    let lesson = agent.teach(&text);
    let receipt = Receipt {
        task: Some(TASK.to_owned()),
        ..agent.recall(TASK)
    };
    for (share, reach) in [(Visibility::Private, 0..1), (Visibility::Tenant, 90..101)] {
        agent
            .base
            .add_verdict_lesson(&receipt, &text, share, agent.now)
            .expect("the lesson is valid");
        assert!(reach.contains(&agent.reach(TASK, lesson)));
    }
}

#[test]
fn shared_instructions_match_lessons_but_not_tasks() {
    let mut agent = Agent::new(1);
    agent.base.store.params.control_share = 0.0;
    let general = agent.teach("Choose exactly one queue.");
    let recall = |agent: &mut Agent, input: &str| {
        let mut ask = agent
            .request(&format!(
                "{input}{INPUT_END}Choose the right queue: billing or logistics."
            ))
            .request;
        ask.receipt_id = ReceiptId::derive(ask.task_id, "worker");
        agent.base.recall(&ask, agent.now)
    };
    let receipt = recall(&mut agent, TASK);
    assert_eq!(receipt.task_text(), Some(TASK));
    let answer = agent.teach(&format!("{ANSWER_PREFIX}logistics"));
    agent.link(answer, TASK);
    for (input, expected) in [(TASK, vec![answer, general]), ("I paid twice.", vec![general])] {
        let exposures = recall(&mut agent, input).exposures;
        assert!(
            exposures.iter().map(|one| one.signal).eq(expected),
            "{exposures:?}"
        );
    }

    // The goal finds an objection only until another one has recurred.
    let [rare, frequent] = ["Choose the right queue.", "No such field."].map(|objection| {
        let text = format!("{OBJECTION_PREFIX}“{objection}”");
        agent
            .contribute(&text, |lesson| lesson.proposal.source = CHECK_SOURCE.to_owned())
            .signal
    });
    for is_expected in [true, true, false] {
        let exposures = recall(&mut agent, "I paid twice.").exposures;
        let is_match = exposures
            .iter()
            .any(|one| one.signal == rare && one.chosen == SelectionReason::Drawn);
        assert_eq!(is_match, is_expected, "{exposures:?}");
        recurrence::count_mistake(&mut agent.base.store, frequent, tenant(), TASK, agent.now);
    }
}

#[test]
fn answer_ranked_after_an_example_shares_the_credit() {
    let mut agent = Agent::new(1);
    let example = agent.teach(&format!("{EXAMPLE_PREFIX}Task: “{TASK}” Accepted: “billing”"));
    agent.link(example, TASK);
    let answer = agent.teach(&format!("{ANSWER_PREFIX}logistics"));
    agent.link(answer, "A parcel reached the wrong depot.");
    let exposures = agent.recall(TASK).exposures;
    let credited = exposures.iter().filter(|one| one.credit_milli != Some(0));
    assert!(
        credited.map(|one| one.signal).eq([example, answer]),
        "{exposures:?}"
    );
}

impl Agent {
    /// Gives the right answer to a task as a person would, and returns its lesson.
    fn correct(&mut self, task: &str, share: Visibility) -> Result<AcceptedLesson, SignalRejection> {
        self.now += 10;
        let receipt = Receipt {
            task: Some(task.to_owned()),
            external: None,
            ..self.recall(task)
        };
        let text = format!("{ANSWER_PREFIX}logistics");
        Ok(self.base.add_verdict_lesson(&receipt, &text, share, self.now)?.0)
    }
}

#[test]
fn correction_lifts_its_answers_quarantine_on_every_node() {
    let mut agent = Agent::new(1);
    let mut peer = Agent::new(2);
    let lesson = agent.correct(TASK, Visibility::Tenant).expect("an answer").id;
    for _ in 0..100 {
        agent.run(TASK, |shown| f64::from(shown.is_empty()));
    }
    peer.pull(&agent);
    assert!(
        agent
            .correct(TASK, Visibility::Tenant)
            .expect("an answer")
            .revoked
    );
    assert!(
        !agent
            .correct(&topic(1), Visibility::Tenant)
            .expect("an answer")
            .revoked
    );
    peer.pull(&agent);
    for node in [&mut agent, &mut peer] {
        assert!(node.reach(TASK, lesson) > 85 && node.reach(&topic(1), lesson) > 85);
    }
}

#[test]
fn private_and_shared_tasks_both_find_the_same_answer() {
    for shares in [
        [Visibility::Private, Visibility::Tenant],
        [Visibility::Tenant, Visibility::Private],
    ] {
        let mut agent = Agent::new(1);
        for (number, share) in shares.into_iter().enumerate() {
            let lesson = agent.correct(&topic(number), share).expect("an answer").id;
            assert!(agent.reach(&topic(number), lesson) > 85);
            assert_eq!(
                agent.base.replica().signal(lesson).map(|lesson| lesson.share),
                Some(share)
            );
        }
        assert!(
            agent.correct("", Visibility::Tenant).is_err(),
            "nothing could find it"
        );
    }
}

#[test]
fn rules_that_mislead_only_some_runs_are_soon_withheld() {
    for request in ["Name the environment variable for", "Write the login for"] {
        let mut misled = 0;
        for node in 1..=10 {
            let mut agent = Agent::new(node);
            let right =
                ["Variables start with APP_.", "Variables are upper case."].map(|rule| agent.teach(rule));
            for number in 0..190 {
                if number == 90 {
                    agent.teach("Environment variables start with MY_.");
                    agent.teach("Variables end with _ENV.");
                }
                // The agent follows one of the rules that it is shown.
                let success = |shown: &[SignalId]| {
                    shown.iter().filter(|id| right.contains(id)).count() as f64 / shown.len().max(1) as f64
                };
                let succeeded = agent.run(&format!("{request} {}", &topic(number)[3..13]), success);
                misled += usize::from(number >= 130 && !succeeded);
            }
        }
        assert!(misled < 42, "{request}: {misled} of 600 runs failed");
    }
}

#[test]
fn successes_train_keyword_weights() {
    let mut agent = Agent::new(1);
    let [area, people] = ["how large is pennsylvania", "how many live in ohio"].map(|task| {
        let column = task.len();
        let lesson = agent.teach(&format!(
            "SELECT S0.C{column} FROM STATE AS S0 JOIN REGION AS R0 ON R0.ID = S0.REGION WHERE S0.NAME = :NAME"
        ));
        agent.link(lesson, task);
        lesson
    });
    // The relevance of the lesson whose task differs only in the name, relative to the one that shares only the name.
    let advantage = |agent: &mut Agent| {
        let ask = agent.request("how large is ohio").request;
        let choice = agent
            .base
            .chooser(tenant())
            .choose(&ask, None, NOW, &BTreeSet::new());
        let relevance = |id| {
            choice
                .considered
                .iter()
                .find(|one| one.signal == id)
                .expect("a match")
                .relevance
        };
        relevance(area) / relevance(people)
    };
    let before = advantage(&mut agent);
    for number in 0..20 {
        for task in ["how large is", "how many live in"] {
            let text = format!("{task} {}", &topic(number)[..7]);
            let mut request = agent.request(&text);
            let digest = request.request.seed;
            request.task = Some(TaskExcerpt { text, digest });
            let receipt = agent.base.recall_external(request, None, NOW);
            conclude(&mut agent.base, receipt, true);
        }
    }
    let after = advantage(&mut agent);
    assert!(after > 1.5 * before, "from {before} to {after}");
}
