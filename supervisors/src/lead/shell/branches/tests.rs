//! Tests of the tree below a lead, with supervisors standing in for agents.

use tokio::sync::mpsc;

use super::*;

#[tokio::test]
async fn tree_mirrors_the_work_and_isolates_crashes() {
    let (sender, mut ends) = mpsc::channel(16);
    let sink: ExitSink = Arc::new(move |actor, _| sender.try_send(actor).expect("the channel has room"));
    let (lead, _) = Actor::spawn(None, Branch, Arc::clone(&sink))
        .await
        .expect("a lead");
    let mut branches = Branches::new(Arc::clone(&sink));
    let mut agents = Vec::new();
    for names in ["a", "a b", "a b c", "d"] {
        let names = names.split(' ').map(str::to_owned).collect();
        let (supervisor, path) = branches
            .ensure_path(lead.get_cell(), names)
            .await
            .expect("a supervisor");
        let (agent, _) = Actor::spawn_linked(None, Branch, Arc::clone(&sink), supervisor)
            .await
            .expect("an agent");
        branches.insert(agent.get_cell(), path);
        agents.push(agent.get_cell());
    }
    let above = |agent: &ActorCell| {
        std::iter::successors(agent.try_get_supervisor(), ActorCell::try_get_supervisor).collect::<Vec<_>>()
    };
    assert_eq!(
        agents.iter().map(|agent| above(agent).len()).collect::<Vec<_>>(),
        [2, 3, 4, 2]
    );

    let inner = above(&agents[1]).remove(0);
    let other = above(&agents[3]).remove(0);
    inner.kill();
    assert_eq!(ends.recv().await, Some(inner.get_id()));
    assert_eq!(
        branches.remove(inner.get_id()),
        [agents[1].get_id(), agents[2].get_id()]
    );
    for agent in &agents[1..3] {
        agent.wait(None).await.expect("it ends");
    }
    assert!(
        [&agents[0], &agents[3]]
            .iter()
            .all(|agent| agent.get_status() < ActorStatus::Draining)
    );

    branches.kill(Some(agents[3].get_id()));
    while ends.recv().await != Some(agents[3].get_id()) {}
    assert_eq!(branches.remove(agents[3].get_id()), [agents[3].get_id()]);
    other.wait(None).await.expect("a supervisor without agents stops");
}
