//! The conformance suite for [`Coordinator`]. The cases run sequentially on one store, and each leaves it without nodes
//! and jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{
    Acquisition, AcquisitionOutcome, Assignment, ClusterCommand, ClusterPollResult, CommandId, Coordinator,
    Departure, JobClaimRequest, NodeCard, Poll, Renewal, Resources,
};
use anthill_contracts::ports::store::StoreError;
use futures::future::{join, join_all};

/// Runs every case. `connect` returns a node's own handle on the store.
pub async fn run(connect: impl Fn() -> Arc<dyn Coordinator>) {
    let mut joined = 0;
    let mut join = async || {
        joined += 1;
        // Ids descend, so that their order is not that of the ranks.
        Member::join(connect(), NodeId::new(1, 1_000 - joined)).await
    };
    for case in 0..6 {
        let one = join().await;
        let other = join().await;
        match case {
            0 => nodes_renew_and_describe_themselves(&one, &other).await,
            1 => a_job_has_one_owner(&one, &other).await,
            2 => claims_follow_time_needs_and_limits(&one, &other).await,
            3 => a_departure_frees_jobs_and_ends_the_node(&one, &other).await,
            4 => limits_hold_under_concurrency(&one, &other).await,
            _ => a_command_has_one_reply_and_ends_with_its_sender(&one, &other).await,
        }
        one.depart(Departure::Left).await;
        other.depart(Departure::Left).await;
        let last = join().await;
        let left = last.claim(|claim| claim.now = Timestamp(u64::MAX)).await;
        let ended = left
            .into_iter()
            .map(|row| Assignment::new(row.job_id, row.tenant));
        last.assign(ended.collect()).await;
        last.depart(Departure::Left).await;
        assert_eq!(last.poll(None).await, ClusterPollResult::default());
    }
}

/// A node with its handle.
struct Member {
    store: Arc<dyn Coordinator>,
    id: NodeId,
}

impl Member {
    async fn join(store: Arc<dyn Coordinator>, id: NodeId) -> Self {
        store.join(id, NodeCard::default()).await.expect("it joins");
        Self { store, id }
    }

    async fn poll(&self, renewal: Option<Renewal>) -> ClusterPollResult {
        let node_id = self.id;
        self.store
            .poll(Poll { node_id, renewal })
            .await
            .expect("it polls")
    }

    async fn depart(&self, departure: Departure) -> bool {
        self.store.depart(self.id, departure).await.expect("it departs")
    }

    fn acquisition(&self, row: &Assignment, tenant_jobs_max: Option<usize>) -> Acquisition {
        Acquisition {
            node_id: self.id,
            job_id: row.job_id,
            tenant: row.tenant.clone(),
            tenant_jobs_max,
        }
    }

    async fn acquire(&self, row: &Assignment, tenant_jobs_max: Option<usize>) -> AcquisitionOutcome {
        let acquiring = self.store.acquire(self.acquisition(row, tenant_jobs_max));
        acquiring.await.expect("it acquires")
    }

    fn any_claim(&self) -> JobClaimRequest {
        JobClaimRequest {
            node_id: self.id,
            now: Timestamp(100),
            offers: needs(),
            jobs_max: 100,
            tenant_jobs_max: [].into(),
        }
    }

    async fn claim(&self, change: impl FnOnce(&mut JobClaimRequest)) -> Vec<Assignment> {
        let mut claim = self.any_claim();
        change(&mut claim);
        self.store.claim(claim).await.expect("it claims")
    }

    async fn assign(&self, rows: Vec<Assignment>) {
        self.store.assign(self.id, rows).await.expect("it assigns");
    }

    /// Acquires jobs and stores these rows.
    async fn put(&self, rows: &[Assignment]) {
        join_all(rows.iter().map(|row| self.acquire(row, None))).await;
        self.assign(rows.to_vec()).await;
    }

    async fn row(&self, row: &Assignment) -> Option<Assignment> {
        let rows = self.store.assignments(vec![row.job_id]).await;
        rows.expect("it reads").pop()
    }

    fn owning(&self, row: &Assignment) -> Assignment {
        Assignment {
            owner: Some(self.id),
            wake_at: None,
            ..row.clone()
        }
    }
}

fn tenant(name: &str) -> TenantId {
    name.to_owned().try_into().expect("a tenant's name")
}

fn job(number: u64, of: &str) -> Assignment {
    Assignment::new(JobId::new(1, number.into()), tenant(of))
}

fn waking(number: u64, of: &str, wake_at: u64) -> Assignment {
    Assignment {
        wake_at: Some(Timestamp(wake_at)),
        ..job(number, of)
    }
}

fn needs() -> Resources {
    ["folder:a,\"b\"\n\0".to_owned(), "provider:c".to_owned()].into()
}

fn is_lost<T>(outcome: &Result<T, StoreError>) -> bool {
    matches!(outcome, Err(StoreError::LeaseLost))
}

async fn nodes_renew_and_describe_themselves(one: &Member, other: &Member) {
    let card = NodeCard {
        name: "a\0b".to_owned(),
        offers: needs(),
        ..NodeCard::default()
    };
    let before = one.poll(None).await.nodes;
    assert_eq!([before[0].node_id, before[1].node_id], [one.id, other.id]);
    one.store
        .join(one.id, NodeCard::default())
        .await
        .expect("a repeat");
    assert_eq!(other.poll(None).await.nodes, before);
    one.store.update_card(one.id, card.clone()).await.expect("a card");
    let after = one.poll(Some(Renewal { applied: 7, jobs: 3 })).await.nodes;
    assert_eq!((after[0].applied, after[0].jobs), (7, 3));
    assert_eq!(after[0].renewals, before[0].renewals + 1);
    assert!(after[0].card_version > before[0].card_version);
    assert_eq!(after[1..], before[1..]);
    let cards = other.store.cards().await.expect("cards");
    assert_eq!(cards, [(one.id, card), (other.id, NodeCard::default())].into());
}

async fn a_job_has_one_owner(one: &Member, other: &Member) {
    let new = job(1, "a");
    for _ in 0..2 {
        assert_eq!(
            one.acquire(&new, Some(1)).await,
            AcquisitionOutcome::Granted(one.owning(&new))
        );
    }
    for limit in [None, Some(1)] {
        assert_eq!(
            other.acquire(&new, limit).await,
            AcquisitionOutcome::Owned(one.id)
        );
    }
    assert_eq!(
        other.acquire(&job(2, "a"), Some(1)).await,
        AcquisitionOutcome::TenantFull
    );
    other.assign(vec![new.clone()]).await;
    assert_eq!(other.store.owned().await.expect("rows"), [one.owning(&new)]);

    let paused = Assignment {
        needs: needs(),
        deaths: 2,
        progress: u64::MAX,
        ..waking(1, "a", 500)
    };
    one.assign(vec![one.owning(&paused)]).await;
    assert_eq!(other.row(&new).await, Some(one.owning(&paused)));
    one.assign(vec![one.owning(&new), paused.clone()]).await;
    assert_eq!(other.row(&new).await.as_ref(), Some(&paused));
    assert_eq!(other.poll(None).await.next_wake, Some(Timestamp(500)));
    assert_eq!(
        other.acquire(&new, Some(1)).await,
        AcquisitionOutcome::Granted(other.owning(&paused))
    );
    assert_eq!(other.poll(None).await.next_wake, None);

    let ended = Assignment {
        wake_at: None,
        deaths: 0,
        ..paused
    };
    other.assign(vec![ended]).await;
    assert_eq!(one.row(&new).await, None);
    assert_eq!(
        one.acquire(&new, None).await,
        AcquisitionOutcome::Granted(one.owning(&new))
    );
}

async fn claims_follow_time_needs_and_limits(one: &Member, other: &Member) {
    let needy = Assignment {
        needs: needs(),
        ..waking(6, "b", 1)
    };
    let rows = [
        needy,
        waking(5, "a", 2),
        waking(4, "a", 3),
        waking(3, "b", 4),
        waking(2, "b", 100),
        waking(1, "b", 101),
    ];
    one.put(&rows).await;
    let unclaimed = one.store.unclaimed(Timestamp(100)).await.expect("counts");
    assert_eq!(unclaimed, [(Resources::new(), 4), (needs(), 1)].into());
    let narrow = |claim: &mut JobClaimRequest| {
        claim.offers.pop_first();
        claim.jobs_max = 2;
        claim.tenant_jobs_max.insert(tenant("a"), 1);
    };
    assert_eq!(
        one.claim(narrow).await,
        [one.owning(&rows[1]), one.owning(&rows[3])]
    );
    assert_eq!(other.claim(narrow).await, [other.owning(&rows[4])]);
    assert_eq!(other.claim(narrow).await, []);
    assert_eq!(
        one.claim(|_| ()).await,
        [one.owning(&rows[0]), one.owning(&rows[2])]
    );
    assert_eq!(one.poll(None).await.next_wake, Some(Timestamp(101)));
}

async fn a_departure_frees_jobs_and_ends_the_node(one: &Member, other: &Member) {
    let row = job(1, "a");
    let renewal = Some(Renewal { applied: 0, jobs: 0 });
    one.acquire(&row, None).await;
    let renewals = one.poll(renewal).await.nodes[0].renewals;
    let stale = renewals - 1;
    assert!(!one.depart(Departure::Expired { renewals: stale }).await);
    assert!(one.depart(Departure::Expired { renewals }).await);
    assert!(!one.depart(Departure::Left).await);

    assert_eq!(one.poll(renewal).await.nodes, other.poll(None).await.nodes);
    assert!(is_lost(&one.store.join(one.id, NodeCard::default()).await));
    assert!(is_lost(&one.store.update_card(one.id, NodeCard::default()).await));
    assert!(is_lost(&one.store.acquire(one.acquisition(&row, None)).await));
    assert!(is_lost(&one.store.claim(one.any_claim()).await));
    one.assign(vec![one.owning(&row)]).await;

    let freed = Assignment {
        deaths: 1,
        ..waking(1, "a", 0)
    };
    let claimed = other.claim(|claim| claim.now = Timestamp(0)).await;
    assert_eq!(claimed, [other.owning(&freed)]);
    assert!(other.depart(Departure::Left).await);
    assert_eq!(other.row(&row).await, Some(freed));
}

async fn limits_hold_under_concurrency(one: &Member, other: &Member) {
    let due: Vec<_> = (0..24)
        .map(|number| waking(number, ["a", "b"][usize::from(number >= 12)], 1))
        .collect();
    one.put(&due).await;
    let work = async |member: &Member, first: u64| {
        let limited = |claim: &mut JobClaimRequest| {
            claim.jobs_max = 2;
            claim.tenant_jobs_max.insert(tenant("a"), 5);
        };
        let new: Vec<_> = (first..first + 6).map(|number| job(number, "a")).collect();
        let acquiring = join_all(new.iter().map(|row| member.acquire(row, Some(5))));
        let (claimed, acquired) = join(join_all((0..9).map(|_| member.claim(limited))), acquiring).await;
        let granted = acquired.into_iter().filter_map(|acquired| match acquired {
            AcquisitionOutcome::Granted(row) => Some(row),
            _ => None,
        });
        claimed.into_iter().flatten().chain(granted).collect::<Vec<_>>()
    };
    let (mut rows, more) = join(work(one, 100), work(other, 200)).await;
    rows.extend(more);
    assert_eq!(rows.iter().filter(|row| row.tenant == tenant("a")).count(), 5);
    let distinct: BTreeSet<_> = rows.iter().map(|row| row.job_id).collect();
    assert_eq!(distinct.len(), rows.len());
    assert_eq!(one.store.owned().await.expect("rows").len(), rows.len());
}

async fn a_command_has_one_reply_and_ends_with_its_sender(one: &Member, other: &Member) {
    let command = |number: u8| ClusterCommand {
        id: CommandId([number; 16]),
        from: one.id,
        to: other.id,
        topic: "topic".to_owned(),
        body: vec![0, number],
        reply: None,
    };
    let ids = [3, 2, 1].map(|number| command(number).id);
    let stored = async || other.store.commands(ids.to_vec()).await.expect("commands");
    for number in [3, 2, 3, 1] {
        one.store.send(command(number)).await.expect("it sends");
    }
    assert_eq!(one.poll(None).await.commands, []);
    assert_eq!(other.poll(None).await.commands, ids);
    for reply in [b"first", b"later"] {
        other
            .store
            .reply(ids[0], reply.to_vec())
            .await
            .expect("it replies");
    }
    one.store.forget(ids[1]).await.expect("it forgets");
    assert_eq!(other.poll(None).await.commands, [ids[2]]);
    let answered = ClusterCommand {
        reply: Some(b"first".to_vec()),
        ..command(3)
    };
    other.depart(Departure::Left).await;
    assert_eq!(stored().await, [answered, command(1)]);
    one.depart(Departure::Left).await;
    assert!(is_lost(&one.store.send(command(2)).await));
    assert_eq!(stored().await, []);
}
