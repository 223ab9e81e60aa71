//! Several agents claim the same work, and only one of them does it.

use std::collections::BTreeSet;

use super::programs::{result, workplace};

/// Claims each of ten rooms, and says which it has got.
const PAINTER: &str = r#"
read -r task
own=
for room in 0 1 2 3 4 5 6 7 8 9; do
    echo "{\"tool\":{\"name\":\"claim\",\"args\":{\"name\":\"room $room\"}}}"
    read -r answer
    case $answer in
    *'"yours"'*) own="$own room-$room" ;;
    *'"taken"'*) ;;
    *) echo "$answer" >&2; exit 1 ;;
    esac
done
echo "{\"finish\":\"painted:$own\"}"
"#;

#[test]
fn one_of_eight_competing_agents_wins_each_claim() {
    let place = workplace();
    place.write("bundle.toml", "name = \"house\"\n");
    place.write("programs/painter", PAINTER);
    let role = |tool: &str| {
        let run = "run: {program: [sh, programs/painter]}";
        format!("---\ntools: [{tool}]\nanthill:\n  input: item\n  output: text\n  {run}\n---\n")
    };
    let job = r#"
name = "job"
goal = "Paint each room once."
shape = "plan"
bundle = "."
plan.nodes = [
    { id = "paint", kind = "map", role = "painter", items = ["a", "b", "c", "d", "e", "f", "g", "h"] },
    { id = "all", kind = "reduce", role = "join", deps = ["paint"] },
]
"#;
    place.write("job.toml", job);
    place.write("roles/painter.md", role("claim"));
    place.run(["run", "job.toml"]).ok();
    let painted = result(&place);
    let rooms: Vec<&str> = painted
        .split_whitespace()
        .filter(|word| word.starts_with("room-"))
        .collect();
    let different: BTreeSet<&&str> = rooms.iter().collect();
    assert_eq!((rooms.len(), different.len()), (10, 10), "{painted}");

    place.write("roles/painter.md", role("\"*\""));
    let refused = place.run(["run", "job.toml"]);
    let told = refused.stdout() + &refused.stderr();
    assert!(told.contains("may not call a tool `claim`"), "{told}");
}
