//! Candidate filtering, ranking, and an index that does not depend on how it was built.

use anthill_contracts::knowledge::signal::{BundleClass, Polarity, Trigger};
use anthill_contracts::ports::clock::Timestamp;
use proptest::prelude::*;

use super::query::truncate_query;
use super::*;
use crate::facts::dedup::signal_id;
use crate::facts::visibility::Audience;

const AUTHOR: FactOrigin = FactOrigin { tenant: 1, node: 1 };

fn scope(path: &str) -> ScopePath {
    path.parse().expect("a scope")
}

fn signal(path: &str, body: SignalBody) -> Signal {
    let scope = scope(path);
    Signal {
        id: signal_id(&scope, Polarity::Do, &body),
        scope,
        polarity: Polarity::Do,
        body,
        tokens: 10,
        trigger: Trigger::default(),
        parents: Vec::new(),
        author: AUTHOR,
        born_in: None,
        created: Timestamp(0),
        bundle: BundleClass::default(),
        share: Visibility::Tenant,
        source: String::new(),
    }
}

fn text(path: &str, text: &str) -> Signal {
    signal(
        path,
        SignalBody::Text {
            text: text.to_owned(),
        },
    )
}

fn action(path: &str, args: &str) -> Signal {
    let schema = "extract_strategy".to_owned();
    signal(
        path,
        SignalBody::Action {
            schema,
            args: args.to_owned(),
        },
    )
}

fn index(signals: &[Signal]) -> SignalIndex {
    let mut index = SignalIndex::new(&Params::default());
    for signal in signals {
        index.insert(&Arc::new(signal.clone()), Box::default());
    }
    index
}

/// A task of a program that reads words and follows strategies.
struct Task<'a> {
    scope: ScopePath,
    text: &'a str,
    state: BTreeMap<String, String>,
    node: u64,
    tenants: BTreeSet<u128>,
    groups: BTreeSet<u32>,
    schemas: Vec<String>,
    reads_text: bool,
    vector: Option<Vector>,
}

impl<'a> Task<'a> {
    fn new(path: &str, text: &'a str) -> Self {
        Self {
            scope: scope(path),
            text,
            state: BTreeMap::new(),
            node: AUTHOR.node,
            tenants: BTreeSet::from([AUTHOR.tenant]),
            groups: BTreeSet::new(),
            schemas: vec!["extract_strategy".to_owned()],
            reads_text: true,
            vector: None,
        }
    }

    fn query(&self) -> SearchQuery<'_> {
        SearchQuery {
            scope: &self.scope,
            text: self.text,
            vector: self.vector.as_ref(),
            state: &self.state,
            audience: Audience {
                node: self.node,
                tenants: &self.tenants,
                groups: &self.groups,
            },
            schemas: &self.schemas,
            reads_text: self.reads_text,
        }
    }

    fn ask(&self, index: &SignalIndex) -> Vec<(SignalId, f64)> {
        index.candidates(&self.query(), &SnapshotMask::default(), &|_| true)
    }

    fn finds(&self, signal: &Signal) -> bool {
        let found = self.ask(&index(std::slice::from_ref(signal)));
        found.iter().any(|(id, _)| *id == signal.id)
    }
}

#[test]
fn only_the_scope_and_its_ancestors_are_searched() {
    let task = Task::new("read/html/wiki", "tables of a wiki page");
    for (path, is_open) in [
        ("read/html/wiki", true),
        ("read/html", true),
        ("read", true),
        ("read/html/wiki/big", false),
        ("read/ht", false),
        ("write/html", false),
        ("read/markdown", false),
    ] {
        assert_eq!(task.finds(&text(path, "Read tables last")), is_open, "{path}");
        assert_eq!(task.finds(&action(path, "{}")), is_open, "{path}");
    }
}

#[test]
fn search_respects_visibility() {
    let mut signal = text("read", "Read tables last");
    let at = |tenant, node, groups: &[u32]| Task {
        node,
        tenants: BTreeSet::from([tenant]),
        groups: groups.iter().copied().collect(),
        ..Task::new("read", "tables")
    };
    let readers = [at(1, 1, &[]), at(1, 2, &[]), at(2, 1, &[5]), at(2, 1, &[6])];
    for (share, seen) in [
        (Visibility::Private, [true, false, false, false]),
        (Visibility::Tenant, [true, true, false, false]),
        (Visibility::Group(5), [true, true, true, false]),
        (Visibility::Public, [true; 4]),
    ] {
        signal.share = share;
        assert_eq!(
            readers.each_ref().map(|reader| reader.finds(&signal)),
            seen,
            "{share:?}"
        );
    }
    signal.author = FactOrigin::BUILTIN;
    signal.share = Visibility::Tenant;
    assert!(
        readers.iter().all(|reader| reader.finds(&signal)),
        "what is built in is for all"
    );
}

#[test]
fn trigger_requirements_must_match() {
    let mut signal = action("read", "{}");
    signal
        .trigger
        .require
        .insert("kind".to_owned(), "html".to_owned());
    let mut task = Task::new("read", "tables of a page");
    assert!(!task.finds(&signal), "the task says nothing of it");
    task.state.insert("kind".to_owned(), "text".to_owned());
    assert!(!task.finds(&signal));
    task.state.insert("kind".to_owned(), "html".to_owned());
    assert!(task.finds(&signal));
    signal.trigger.terms = vec![hash_word("invoice")];
    assert!(!task.finds(&signal), "none of its terms is in the task");
    signal.trigger.terms.push(hash_word("Table"));
    assert!(task.finds(&signal));
}

#[test]
fn signals_that_a_task_cannot_follow_are_hidden() {
    let mut task = Task::new("read", "tables");
    task.reads_text = false;
    assert!(!task.finds(&text("read", "Read tables last")) && task.finds(&action("read", "{}")));
    task.schemas.clear();
    assert!(!task.finds(&action("read", "{}")));
}

#[test]
fn best_match_ranks_first_and_unrelated_text_is_omitted() {
    let fitting = text("read", "Convert currency amounts of invoices before you sum them");
    let alike = text("read", "Sum the rows of a table only after reading its caption");
    let foreign = text("read", "Kubernetes pods restart when liveness probes fail");
    let task = Task::new("read", "add up the amounts of all invoices by currency");
    let found = task.ask(&index(&[foreign.clone(), alike, fitting.clone()]));
    assert_eq!(found[0].0, fitting.id);
    assert!(found.iter().all(|(id, _)| *id != foreign.id), "{found:?}");
    assert!(found.iter().all(|(_, relevance)| (0.0..=1.0).contains(relevance)));
}

#[test]
fn ngrams_match_words_with_different_endings() {
    let wanted = text("read", "Decompression bombs hide in nested archives");
    let found = Task::new("read", "unpack decompressible archivefiles").ask(&index(&[
        text("read", "Quote headings whole"),
        wanted.clone(),
        text("read", "Prefer tables over prose"),
    ]));
    assert_eq!(found.first().map(|(id, _)| *id), Some(wanted.id));
}

/// One node had put the words of many tasks together, and what the others had learned was not even considered.
#[test]
fn one_node_cannot_crowd_out_other_authors() {
    let planted = (0..300).map(|number| Signal {
        author: FactOrigin { tenant: 1, node: 2 },
        ..text("read", &format!("sum columns invoices {number}"))
    });
    let learned = text(
        "read",
        "Sum the columns of invoices after you have read the caption above each table",
    );
    let index = index(&planted.chain([learned.clone()]).collect::<Vec<_>>());
    for words in ["sum columns invoices", " "] {
        let found = Task::new("read", words).ask(&index);
        assert_eq!(found.len(), CANDIDATES_MAX / 2 + 1);
        assert!(found.iter().any(|(id, _)| *id == learned.id), "{words}");
    }
}

#[test]
fn action_without_keywords_matches_by_scope() {
    let near = action("read/html", "{}");
    let far = action("read", "{}");
    let found = Task::new("read/html", "whatever").ask(&index(&[far.clone(), near.clone()]));
    assert_eq!(found, [(near.id, 1.0), (far.id, 1.0)]);
}

#[test]
fn empty_query_matches_every_signal_in_scope() {
    let signals = [
        text("read", "Quote headings whole"),
        text("write", "Quote headings whole"),
    ];
    assert_eq!(
        Task::new("read", " ").ask(&index(&signals)),
        [(signals[0].id, 1.0)]
    );
}

#[test]
fn embeddings_find_what_keywords_miss() {
    let near = text("read", "Sum the columns");
    let far = text("read", "Sum the lines");
    let mut index = index(&[near.clone(), far.clone()]);
    let vector = |numbers: [i8; 3]| Vector::new(numbers.to_vec()).expect("a direction");
    assert!(
        index.set_vector(&near, DocumentId::for_lesson(near.id), vector([127, 10, 0]))
            && index.set_vector(&far, DocumentId::for_lesson(far.id), vector([0, 10, 127]))
    );
    for (asked, first) in [([100, 0, 1], near.id), ([1, 0, 100], far.id)] {
        // Words and their characters say nothing of it.
        let mut task = Task::new("read", "xyz");
        task.vector = Some(vector(asked));
        assert_eq!(task.ask(&index)[0].0, first, "{asked:?}");
    }
    assert_eq!(
        vector([1, 0, 0]).cosine(&Vector::new(vec![1, 0]).expect("a direction")),
        None
    );
    assert!(Vector::new(vec![0, 0]).is_none() && Vector::new(Vec::new()).is_none());
}

/// Models give texts that have nothing in common cosines well above zero; every text fitted every task.
#[test]
fn embeddings_below_minimum_similarity_are_ignored() {
    let signal = text("read", "Sum the columns");
    // Cosines of 0.6 and 0.3 with what is asked.
    for (numbers, similarity_min, is_found) in [
        ([60, 80], 0.5, true),
        ([30, 95], 0.5, false),
        ([30, 95], 0.25, true),
        ([60, 80], 0.7, false),
    ] {
        let params = Params {
            similarity_min,
            ..Params::default()
        };
        let mut index = SignalIndex::new(&params);
        index.insert(&Arc::new(signal.clone()), Box::default());
        index.set_vector(
            &signal,
            DocumentId::for_lesson(signal.id),
            Vector::new(numbers.to_vec()).expect("a direction"),
        );
        let mut task = Task::new("read", "xyz");
        task.vector = Vector::new(vec![127, 0]);
        let found = task.ask(&index);
        assert_eq!(
            !found.is_empty(),
            is_found,
            "{numbers:?} at least {similarity_min}"
        );
        // Words that fit are words that fit.
        task.text = "sum of columns";
        assert_eq!(task.ask(&index).len(), 1);
    }
}

#[test]
fn reinserting_a_signal_updates_visibility_and_terms() {
    let mut signal = text("read", "Read tables last");
    let mut index = index(&[signal.clone()]);
    let mut task = Task::new("read", "tables");
    task.node = 9;
    task.tenants = BTreeSet::from([9]);
    assert!(task.ask(&index).is_empty());
    signal.share = Visibility::Public;
    index.insert(&Arc::new(signal.clone()), Box::default());
    assert_eq!(task.ask(&index).len(), 1);
    signal.trigger.terms = vec![hash_word("invoice")];
    index.insert(&Arc::new(signal), Box::default());
    task.text = "an invoice";
    assert_eq!(task.ask(&index).len(), 1);
}

/// Words of four letters, of which no two begin alike.
fn vocabulary() -> Vec<String> {
    let letters = || b'a'..=b'z';
    let pairs = letters().flat_map(|a| letters().map(move |b| [a, b]));
    pairs
        .map(|[a, b]| [a, b, b, a].map(char::from).iter().collect())
        .collect()
}

#[test]
fn short_rule_matches_two_words_of_a_long_query() {
    let wanted = text("read", "Decompression bombs hide in nested archives");
    let index = index(std::slice::from_ref(&wanted));
    let long = format!("{} decompressible archives", vocabulary()[..400].join(" "));
    let asked = Task::new("read", &long);
    let ranking = Task::ask(&asked, &index);
    assert!(ranking.iter().any(|(id, _)| *id == wanted.id));
}

/// A text of a few words from a small vocabulary, so that words are shared.
fn texts() -> impl Strategy<Value = Vec<String>> {
    let word = prop::sample::select(vec![
        "table", "heading", "quote", "sum", "column", "invoice", "page", "archive", "skip_nav", "caption",
        "3", "no",
    ]);
    let text = prop::collection::vec(word, 1..8).prop_map(|words| words.join(" "));
    prop::collection::vec(text, 1..24)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_index_forgets_what_is_taken_out(kept in texts(), dropped in texts(), order in any::<u64>()) {
        let kept: Vec<Signal> = kept.iter().map(|words| text("read", words)).collect();
        let is_kept = |signal: &Signal| kept.iter().any(|held| held.id == signal.id);
        let dropped: Vec<Signal> = dropped.iter().map(|words| text("read", words)).filter(|signal| !is_kept(signal)).collect();
        let mut all = [kept.clone(), dropped.clone()].concat();
        fastrand::Rng::with_seed(order).shuffle(&mut all);
        let mut grown = index(&all);
        for signal in &dropped {
            grown.remove(signal.id);
        }
        for signal in &kept {
            // Into the places that have become free.
            grown.remove(signal.id);
            grown.insert(&Arc::new(signal.clone()), Box::default());
        }
        let fresh = index(&kept);
        for words in ["sum a column of the table", "no 3 invoices", "skip_nav captions"] {
            let task = Task::new("read", words);
            prop_assert_eq!(task.ask(&grown), task.ask(&fresh));
        }
    }
}

#[test]
fn excess_actions_are_dropped_widest_scope_first() {
    let args = |number: usize| format!("{{\"way\":{number}}}");
    let near: Vec<Signal> = (0..ACTIONS_MAX)
        .map(|number| action("read/html", &args(number)))
        .collect();
    let mut index = index(&near);
    let task = Task::new("read/html", "tables");
    assert_eq!(task.ask(&index).len(), ACTIONS_MAX);
    let far = action("read", &args(ACTIONS_MAX));
    index.insert(&Arc::new(far.clone()), Box::default());
    let found = task.ask(&index);
    assert_eq!(found.len(), ACTIONS_MAX);
    assert!(found.iter().all(|(id, _)| *id != far.id));
}

#[test]
fn long_query_is_truncated_at_a_char_boundary() {
    let fitting = "x".repeat(QUERY_BYTES_MAX);
    assert_eq!(truncate_query(&fitting), fitting);
    assert_eq!(truncate_query(&format!("{fitting}x")), fitting);
    // A letter of two bytes that would be cut in the middle is left out.
    let letters = format!("{}\u{e9}", &fitting[1..]);
    assert_eq!(truncate_query(&letters), &fitting[1..]);
}

#[test]
fn vector_with_too_many_dimensions_is_rejected() {
    assert!(Vector::new(vec![i8::MIN; DIMENSIONS_MAX]).is_some());
    // The longest has a product with itself that no sum of 32 bits holds.
    for count in [DIMENSIONS_MAX + 1, 64 * DIMENSIONS_MAX] {
        assert_eq!(Vector::new(vec![i8::MIN; count]), None);
    }
}

#[test]
fn scripts_without_spaces_are_searched() {
    let lesson = text("read", "退款申请必须在三十天之内提交给财务部门处理");
    assert!(Task::new("read", "客户想知道怎样提交退款申请才能够拿回货款").finds(&lesson));
    assert!(!Task::new("read", "明日北京会不会下雨以及气温大概有多少度呢").finds(&lesson));
}

#[test]
fn satisfied_requirement_matches_without_common_words() {
    let mut lesson = text("read", "Reply in French");
    lesson
        .trigger
        .require
        .insert("customer".to_owned(), "acme".to_owned());
    let mut task = Task::new("read", "tables");
    assert!(!task.finds(&lesson));
    task.state.clone_from(&lesson.trigger.require);
    assert!(task.finds(&lesson));
}

#[test]
fn invisible_lessons_do_not_affect_results() {
    let own: Vec<Signal> = ["Sum the columns", "Sum the lines", "Quote headings"]
        .map(|words| text("read", words))
        .into();
    let newer = text("read", "Sum the columns twice");
    let foreign = (0..40).map(|number| Signal {
        author: FactOrigin { tenant: 2, node: 1 },
        ..text("read", &format!("Sum {number} columns"))
    });
    let mut crowded = index(
        &foreign
            .chain(own.clone())
            .chain([newer.clone()])
            .collect::<Vec<_>>(),
    );
    let tasks = [(2, "sum of columns"), (AUTHOR.tenant, "sum of all columns")];
    crowded.set_tasks(&own[2], tasks.into_iter());
    let newer_task = DocumentId::for_task(own[2].id, tasks[1].0, tasks[1].1);
    let hidden = SnapshotMask {
        signals: BTreeSet::from([newer.id, newer_task.hash]),
        ..SnapshotMask::default()
    };
    let task = Task::new("read", "sum of columns");
    let query = task.query();
    assert_eq!(
        crowded.candidates(&query, &hidden, &|_| true),
        task.ask(&index(&own))
    );
    assert_eq!(
        crowded.lessons_from(&task.scope, newer.id, &query).count(),
        own.len() + 1
    );
}

#[test]
fn a_lesson_keeps_its_tasks_when_its_audience_changes() {
    let mut lessons = [text("read", "Quote headings"), text("read", "Skip footers")];
    let mut index = index(&lessons);
    index.set_tasks(&lessons[0], [(AUTHOR.tenant, "sum of columns")].into_iter());
    let task = Task::new("read", "sum of columns");
    let before = task.ask(&index);
    lessons[0].share = Visibility::Public;
    index.insert(&Arc::new(lessons[0].clone()), Box::default());
    assert_eq!((before.len(), &before), (1, &task.ask(&index)));
    let query = task.query();
    for [first, second] in [[0, 1], [1, 0]].map(|order| order.map(|place| lessons[place].id)) {
        let found: Vec<_> = index.lessons_from(&task.scope, first, &query).collect();
        assert_eq!(found, [first, second]);
    }
}

#[test]
fn sketches_find_the_nearest_of_many_embeddings() {
    let mut random = fastrand::Rng::with_seed(0);
    let mut numbers = || -> Vec<i8> { (0..384).map(|_| random.i8(-60..=60)).collect() };
    let lessons: Vec<_> = (0..8000)
        .map(|number| (text("read", &number.to_string()), numbers()))
        .collect();
    let mut index = SignalIndex::new(&Params::default());
    for (lesson, numbers) in &lessons {
        index.insert(&Arc::new(lesson.clone()), Box::default());
        let vector = Vector::new(numbers.clone()).expect("a direction");
        index.set_vector(lesson, DocumentId::for_lesson(lesson.id), vector);
    }
    for (lesson, own) in lessons.iter().step_by(400) {
        let blurred: Vec<i8> = own
            .iter()
            .zip(numbers())
            .map(|(own, noise)| own + noise)
            .collect();
        let mut task = Task::new("read", "xyz");
        task.vector = Vector::new(blurred);
        assert_eq!(task.ask(&index)[0].0, lesson.id);
    }
}

#[test]
fn a_long_query_is_found_by_the_task_that_taught_it() {
    let task = "Which upper-level courses are taught in the spring?";
    let columns: Vec<_> = (0..30)
        .map(|number| format!("alias{number}.column{number}"))
        .collect();
    let query = format!("SELECT {}", columns.join(", "));
    let relevances = [query.clone(), format!("For \"{task}\": {query}")].map(|words| {
        let lesson = text("sql", &words);
        let mut index = index(std::slice::from_ref(&lesson));
        index.set_tasks(&lesson, [(AUTHOR.tenant, task)].into_iter());
        let found = Task::new("sql", "Are any upper-level courses taught in the fall?").ask(&index);
        found.first().map_or(0.0, |(_, relevance)| *relevance)
    });
    assert!(
        relevances.iter().all(|relevance| *relevance > 0.5),
        "{relevances:?}"
    );
}

#[test]
fn a_korean_word_matches_with_another_particle() {
    let lessons =
        ["환불은 관리자 승인이 필요합니다.", "배송은 이틀 걸려요."].map(|words| text("shop", words));
    let found = Task::new("shop", "환불을 받고 싶어요").ask(&index(&lessons));
    assert_eq!(found.first().map(|(id, _)| *id), Some(lessons[0].id));
}
