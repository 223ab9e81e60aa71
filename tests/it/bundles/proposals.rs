//! Roles that edit another role's output: every change is merged, and conflicting changes are redone.

use serde_json::Value;

use super::programs::{result, workplace};

/// A list that one role begins, and to whose only line others add an item each.
#[test]
fn conflicting_edits_are_applied_in_sequence() {
    let place = workplace();
    place.write("bundle.toml", "name = \"listed\"\n");
    let role = |program: &str, more: &str| {
        format!("---\nanthill:\n  run: {{program: {program}, speaks: text}}\n{more}---\n")
    };
    place.write("roles/writer.md", role("[echo, 'list:']", ""));
    let editor = "  input: item\n  proposes: true\n  rounds: 3\n";
    place.write("roles/editor.md", role("[sh, programs/add.sh]", editor));
    place.write("programs/add.sh", "sed -n \"s/^list:/list: $ANTHILL_ITEM/p\"\n");
    let job = "name = \"job\"\ngoal = \"List them.\"\nshape = \"plan\"\nbundle = \".\"\n\
               [[plan.nodes]]\nid = \"write\"\nkind = \"agent\"\nrole = \"writer\"\n\
               [[plan.nodes]]\nid = \"add\"\nkind = \"map\"\nrole = \"editor\"\ndeps = [\"write\"]\n\
               items = [\"one\", \"two\", \"three\"]\nreview = true\n\
               [[plan.nodes]]\nid = \"all\"\nkind = \"join\"\ndeps = [\"write\", \"add\"]\n";
    place.write("job.toml", job);
    place.run(["run", "job.toml"]).ok();
    let list = result(&place);
    let mut items: Vec<&str> = list.split_whitespace().skip(1).collect();
    items.sort_unstable();
    assert_eq!(items, ["one", "three", "two"], "{list}");

    let made = place.run(["artifact", "list", "job_", "--json"]).json();
    let made = made["artifacts"].as_array().expect("a list");
    let written = made.iter().filter(|made| made["node"] == "write");
    assert_eq!(written.count(), 4, "the list, and each change: {made:#?}");
    let reviews = made.iter().filter_map(|made| made["reviews"].as_array());
    let conflicts = reviews.flatten().filter(|review| is_conflict(review));
    assert!(conflicts.count() >= 2, "{made:#?}");
    let told = place.run(["artifact", "list", "job_"]).ok();
    assert!(told.contains("proposed by add"), "{told}");
}

fn is_conflict(review: &Value) -> bool {
    review["violations"][0]["reason"] == "merge_conflict"
}

#[test]
fn editing_role_cannot_be_tried_alone() {
    let place = workplace();
    place.write("bundle.toml", "name = \"listed\"\n");
    for (name, proposes) in [("writer", false), ("editor", true)] {
        let role = format!("---\nanthill:\n  proposes: {proposes}\n---\nDo it.\n");
        place.write(format!("roles/{name}.md"), role);
    }
    let tried = place.run(["role", "try", ".", "editor"]);
    let told = tried.refused(2, "AH0114");
    assert!(told.contains("edits another role's output"), "{told}");
}
