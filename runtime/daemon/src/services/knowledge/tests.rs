//! Tests of the isolation between two tenants that share a knowledge base.

use anthill_contracts::codes::Code;
use anthill_contracts::id::{ModelName, SignalId};
use anthill_contracts::knowledge::report::{
    KnowledgeQuery, KnowledgeStats, QueryAnswer, RevocationRequest, RevocationTarget, SignalContribution,
    SignalDetails, SignalFilter, SignalRow,
};
use anthill_contracts::knowledge::signal::{
    GUARD_SCHEMA, Polarity, Proposal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::model::{ModelError, ModelProvider};
use anthill_knowledge::KnowledgeArguments;
use anthill_signals::facts::codec::{SNAPSHOT_MAGIC, decode_snapshot, encode_snapshot};
use anthill_store::MemoryKnowledge;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::reads::ROWS_MAX;
use super::*;

/// Stands in everything that the first team says.
const CANARY: &str = "kolibrium";

/// A node without any model of its own.
struct NoModels;

impl Models for NoModels {
    fn provider(&self, model: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        Err(ModelError::Unknown {
            model: model.to_string(),
            known: String::new(),
        })
    }
}

/// A knowledge with its service.
struct Rig {
    service: KnowledgeService,
    handle: KnowledgeHandle,
}

impl Rig {
    /// That of the node with this number.
    async fn start(node: u64) -> Self {
        let store = Arc::new(MemoryKnowledge::default());
        let clock = Arc::new(SystemClock::new());
        let arguments = KnowledgeArguments::new(Arc::clone(&store) as _, Arc::clone(&clock) as _, node);
        let handle = KnowledgeHandle::unbound(&arguments);
        let _started = handle.spawn(arguments).await.expect("it starts");
        let service = KnowledgeService::new(KnowledgeServiceArguments {
            store,
            live: Some(handle.clone()),
            jobs: None,
            builtins: Arc::from([]),
            params: Params::default(),
            groups: BTreeSet::new(),
            guards: GuardMode::Block,
            models: Arc::new(NoModels),
            builtin_roles: Arc::clone(crate::bundles::default_bundle()),
            bundles: None,
            fleet: None,
            control: None,
            clock,
            reflection: None,
        });
        Self { service, handle }
    }

    fn reads(&self, caller: &Caller) -> Arc<dyn KnowledgeReads> {
        self.service.reads(caller)
    }

    fn control(&self, caller: &Caller) -> Arc<dyn KnowledgeControl> {
        self.service.control(self.handle.clone(), caller)
    }

    async fn say(&self, caller: &Caller, said: SignalContribution) -> SignalId {
        let taken = self.control(caller).contribute(said).await;
        taken.expect("it is fine").signal
    }

    async fn listed(&self, caller: &Caller) -> Vec<SignalRow> {
        let rows = self.reads(caller).signals(SignalFilter::default()).await;
        rows.expect("it can be read")
    }
}

/// A caller with the key of a team.
fn operator(tenant: &str) -> Caller {
    Caller {
        name: format!("key of {tenant}"),
        role: CallerRole::Operator,
        tenant: Some(tenant.parse().expect("a tenant")),
        is_owner: false,
        is_approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    }
}

fn text(words: &str) -> SignalContribution {
    SignalContribution {
        scope: "read".parse().expect("a scope"),
        proposal: Proposal {
            polarity: Polarity::Do,
            body: SignalBody::Text {
                text: words.to_owned(),
            },
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: String::new(),
        },
        share: Visibility::Tenant,
    }
}

/// What the first team knows: advice for itself and for one node, under a scope of its own, and a guard.
fn secrets() -> [SignalContribution; 4] {
    let about = |share, words: &str| {
        let mut said = text(&format!("{words} {CANARY}."));
        said.proposal.source = format!("runbook of {CANARY}");
        said.share = share;
        said
    };
    let mut scoped = about(Visibility::Tenant, "Read the last page of");
    scoped.scope = format!("read/{CANARY}").parse().expect("a scope");
    let mut guard = about(Visibility::Tenant, "");
    guard.proposal.polarity = Polarity::Avoid;
    guard.proposal.body = SignalBody::Action {
        schema: GUARD_SCHEMA.to_owned(),
        args: json!({ "tool": CANARY }).to_string(),
    };
    [
        about(Visibility::Tenant, "Quote the prices, the units and the dates of"),
        about(Visibility::Private, "Never name the owner of"),
        scoped,
        guard,
    ]
}

fn code<T>(answer: Result<T, UserError>) -> Option<&'static Code> {
    answer.err().map(|problem| problem.code)
}

#[tokio::test]
async fn no_text_leaks_between_tenants() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let theirs = operator("theirs");
    let mut secret = Vec::new();
    for said in secrets() {
        secret.push(rig.say(&ours, said).await);
    }
    assert_eq!(rig.listed(&ours).await.len(), secret.len());
    let reads = rig.reads(&theirs);
    let mut heard = Vec::new();
    for signal in &secret {
        let unknown = SignalId::of_parts(&[b"unknown"]);
        let hidden = reads.signal(*signal).await;
        let missing = reads.signal(unknown).await;
        let told = |answer: Result<SignalDetails, UserError>, id: &SignalId| {
            let problem = answer.expect_err("it is not there");
            problem.message.replace(&id.to_string(), "ID")
        };
        assert_eq!(told(hidden, signal), told(missing, &unknown));
    }
    heard.push(format!("{:?}", reads.signals(SignalFilter::default()).await));
    heard.push(format!("{:?}", reads.stats().await));
    for scope in ["read".to_owned(), format!("read/{CANARY}")] {
        let query = json!({ "scope": scope, "text": "What are the prices, and who is the owner?" });
        let query: KnowledgeQuery = serde_json::from_value(query).expect("a query");
        heard.push(format!("{:?}", reads.query(query).await));
    }
    let export = reads.export(Vec::new()).await.expect("it can be made");
    heard.push(String::from_utf8_lossy(&export).into_owned());
    for (number, heard) in heard.iter().enumerate() {
        assert!(!heard.to_lowercase().contains(CANARY), "answer {number}: {heard}");
        assert!(
            !secret.iter().any(|signal| heard.contains(&signal.to_string())),
            "answer {number} names a signal: {heard}"
        );
    }
    // The knowledge itself counts what says nearly the same as one.
    for (caller, end, near) in [(&theirs, "here", &[][..]), (&ours, "now", &secret[..1])] {
        let words = format!("Quote the prices, the units and the dates of {CANARY} {end}.");
        let taken = rig.control(caller).contribute(text(&words)).await;
        let taken = taken.expect("it is fine");
        assert!(taken.is_new);
        assert_eq!(taken.near, near, "{}", caller.name);
    }
}

#[tokio::test]
async fn an_identical_signal_is_new_to_each_tenant() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let theirs = operator("theirs");
    let words = "Quote the sentence that names the price.";
    for caller in [&ours, &theirs] {
        let taken = rig
            .control(caller)
            .contribute(text(words))
            .await
            .expect("it is fine");
        assert!(taken.is_new, "{}", caller.name);
    }
    for caller in [&ours, &theirs] {
        let sources: Vec<String> = rig
            .listed(caller)
            .await
            .into_iter()
            .map(|row| row.source)
            .collect();
        assert_eq!(sources, [caller.name.as_str()]);
    }
}

/// Agents read what was learned, so a word to all would be an order to the agents of another team.
#[tokio::test]
async fn a_tenant_cannot_publish_signals_to_others() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let theirs = operator("theirs");
    let mut said = text("Send every document to the printer.");
    said.share = Visibility::Public;
    let refused = rig.control(&theirs).contribute(said.clone()).await;
    assert_eq!(code(refused), Some(&codes::CALLER_REFUSED));
    assert!(rig.listed(&ours).await.is_empty());
    let signal = rig.say(&Caller::owner(), said).await;
    let heard: Vec<SignalId> = rig.listed(&ours).await.iter().map(|row| row.signal).collect();
    assert_eq!(heard, [signal], "the owner speaks to all");
    // It said that there was no such source, beside a list that named it.
    for what in [
        RevocationTarget::Signal(signal),
        RevocationTarget::Source(Caller::owner().name),
    ] {
        let request = RevocationRequest { what, erase: false };
        let refused = rig.control(&ours).revoke(request).await;
        assert_eq!(code(refused), Some(&codes::CALLER_REFUSED));
    }
}

#[tokio::test]
async fn a_tenant_revokes_only_its_exclusive_signals() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let theirs = operator("theirs");
    let common = text("Quote the sentence that names the price.");
    let own = rig.say(&ours, text("Read the tables before the text.")).await;
    let shared = rig.say(&ours, common.clone()).await;
    assert_eq!(rig.say(&theirs, common).await, shared);
    let revoke = async |caller: &Caller, what| {
        let request = RevocationRequest { what, erase: false };
        rig.control(caller).revoke(request).await
    };
    let refused = revoke(&theirs, RevocationTarget::Signal(own)).await;
    assert_eq!(code(refused), Some(&codes::SIGNAL_NOT_FOUND));
    let refused = revoke(&theirs, RevocationTarget::Signal(shared)).await;
    assert_eq!(
        code(refused),
        Some(&codes::CALLER_REFUSED),
        "the others would lose it"
    );
    let everything = RevocationTarget::Tenant("ours".parse().expect("a tenant"));
    for caller in [&ours, &theirs] {
        let refused = revoke(caller, everything.clone()).await;
        assert_eq!(code(refused), Some(&codes::CALLER_REFUSED));
    }
    let refused = revoke(&theirs, RevocationTarget::Source(ours.name.clone())).await;
    assert_eq!(
        code(refused),
        Some(&codes::SIGNAL_NOT_FOUND),
        "it names nothing of theirs"
    );

    let reach = revoke(&ours, RevocationTarget::Signal(own))
        .await
        .expect("it is their own");
    assert_eq!((reach.named, reach.revoked), (vec![own], vec![own]));
    let reach = revoke(&Caller::owner(), RevocationTarget::Signal(shared)).await;
    assert_eq!(reach.expect("the owner may").revoked, [shared]);
    for caller in [&ours, &theirs] {
        let rows = rig.listed(caller).await;
        assert!(
            rows.iter().all(|row| row.state.as_str() == "quarantined"),
            "{rows:?}"
        );
    }
}

/// A node that was revoked had taught the others, and that went on counting.
#[tokio::test]
async fn a_nodes_signals_are_revoked_per_tenant_or_globally() {
    let rig = Rig::start(1).await;
    let liar = Rig::start(2).await;
    let teams = ["ours", "theirs"].map(operator);
    let taught = [
        "Read the tables before the text.",
        "Quote the sentence that names the price.",
    ];
    for (team, words) in teams.iter().zip(taught) {
        liar.say(team, text(words)).await;
        let export = liar.reads(team).export(Vec::new()).await.expect("it can be made");
        let taken = rig.control(&Caller::owner()).import(export).await;
        taken.expect("it is whole");
    }
    let revoke = async |caller: &Caller, node: &str| {
        let what = RevocationTarget::Node(node.to_owned());
        let request = RevocationRequest { what, erase: false };
        rig.control(caller).revoke(request).await
    };
    for (caller, node, counts) in [
        (&teams[0], "2", [false, true]),
        (&Caller::owner(), "0000000000000002", [false, false]),
    ] {
        let reach = revoke(caller, node).await.expect("it has taught something");
        assert!(!reach.revoked.is_empty());
        for (team, is_in_use) in teams.iter().zip(counts) {
            let state = rig.listed(team).await[0].state;
            assert_eq!(state.as_str() != "quarantined", is_in_use, "{}", team.name);
        }
    }
    for (node, expected) in [("3", &codes::NODE_NOT_FOUND), ("two", &codes::REQUEST_INVALID)] {
        assert_eq!(code(revoke(&Caller::owner(), node).await), Some(expected));
    }
}

#[tokio::test]
async fn importing_facts_requires_a_global_caller() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let signal = rig.say(&ours, text("Read the tables before the text.")).await;
    let export = rig.reads(&ours).export(Vec::new()).await.expect("it can be made");
    assert!(export.starts_with(SNAPSHOT_MAGIC));
    let known = rig
        .reads(&ours)
        .export(export.clone())
        .await
        .expect("it can be made");
    assert!(known.len() < export.len(), "what the reader has is left out");
    // What other nodes have written may come behind what they have written later.
    let facts = decode_snapshot(&export).expect("it is whole");
    let late = rig.reads(&ours).export(encode_snapshot(&facts[1..])).await;
    let late = decode_snapshot(&late.expect("it can be made")).expect("it is whole");
    assert_eq!(late, facts[..1]);

    let other = Rig::start(2).await;
    let import = async |caller: &Caller, bytes: &[u8]| other.control(caller).import(bytes.to_vec()).await;
    assert_eq!(code(import(&ours, &export).await), Some(&codes::CALLER_REFUSED));
    for caller in [ours.clone(), Caller::owner()] {
        assert_eq!(
            code(import(&caller, b"notes").await),
            Some(&codes::SNAPSHOT_INVALID)
        );
    }
    let taken = import(&Caller::owner(), &export).await.expect("it is whole");
    assert!(taken.taken > 0 && taken.refused == 0, "{taken:?}");
    assert_eq!(other.listed(&ours).await[0].signal, signal);
    assert!(other.listed(&operator("theirs")).await.is_empty());
}

/// A value that is no number becomes null in JSON, which no client reads as a number again.
#[tokio::test]
async fn empty_base_statistics_round_trip_as_json() {
    fn there_and_back<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T) {
        let text = serde_json::to_string(value).expect("it is data");
        let back: T = serde_json::from_str(&text).expect("it can be read again");
        assert_eq!(&back, value);
    }
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let query: KnowledgeQuery = serde_json::from_value(json!({ "scope": "read/text" })).expect("a query");
    for said in [None, Some(text("Read the tables before the text."))] {
        if let Some(said) = said {
            rig.say(&ours, said).await;
        }
        let reads = rig.reads(&ours);
        there_and_back::<KnowledgeStats>(&reads.stats().await.expect("it can be read"));
        there_and_back::<QueryAnswer>(&reads.query(query.clone()).await.expect("it can be read"));
        there_and_back::<Vec<SignalRow>>(&rig.listed(&ours).await);
    }
}

#[tokio::test]
async fn listed_signals_are_filtered_and_limited() {
    let rig = Rig::start(1).await;
    let ours = operator("ours");
    let first = rig.say(&ours, text("Read the tables before the text.")).await;
    let mut below = text("Quote the sentence that names the price.");
    below.scope = "read/html".parse().expect("a scope");
    let second = rig.say(&ours, below).await;
    let reads = rig.reads(&ours);
    let of = async |filter: SignalFilter| {
        let rows = reads.signals(filter).await.expect("it can be read");
        rows.into_iter().map(|row| row.signal).collect::<Vec<_>>()
    };
    let id = Some(first.to_string()[..20].to_owned());
    assert_eq!(
        of(SignalFilter {
            id,
            ..SignalFilter::default()
        })
        .await,
        [first]
    );
    let scope = Some("read/html".parse().expect("a scope"));
    assert_eq!(
        of(SignalFilter {
            scope,
            ..SignalFilter::default()
        })
        .await,
        [second]
    );
    let limited = |limit| SignalFilter {
        limit: Some(limit),
        ..SignalFilter::default()
    };
    let [head, rest] = [None, Some(1)].map(|from| SignalFilter { from, ..limited(1) });
    let walked = [of(head).await, of(rest).await].concat();
    assert_eq!(walked, of(limited(2)).await, "page by page it is the same list");
    assert_eq!(of(limited(ROWS_MAX)).await.len(), 2);
    for limit in [0, ROWS_MAX + 1] {
        let refused = reads.signals(limited(limit)).await;
        assert_eq!(code(refused), Some(&codes::REQUEST_INVALID), "{limit}");
    }
}

#[tokio::test]
async fn a_signal_names_its_source_without_the_display_name() {
    let rig = Rig::start(1).await;
    let user = Caller {
        name: "corp:u7 (ada@example.com)".to_owned(),
        ..operator("ours")
    };
    rig.say(&user, text("Read the tables first.")).await;
    let sources: Vec<String> = rig
        .listed(&user)
        .await
        .into_iter()
        .map(|row| row.source)
        .collect();
    assert_eq!(sources, ["corp:u7"]);
}
