//! Tests of selecting a bundle's files in common directory layouts.

use super::*;

fn layout_of(paths: &[String]) -> Layout {
    Layout::detect(&paths.iter().map(|path| (path.clone(), ())).collect())
}

/// Checks which paths are selected: those without a leading `!`. Selecting again, as from a pushed archive, loses none.
#[track_caller]
fn check(paths: &str) {
    let all: Vec<String> = paths
        .split_whitespace()
        .map(|path| path.replace('!', ""))
        .collect();
    let layout = layout_of(&all);
    let mut selected: Vec<String> = all.iter().filter(|path| layout.contains(path)).cloned().collect();
    let expected: Vec<&str> = paths
        .split_whitespace()
        .filter(|path| !path.starts_with('!'))
        .collect();
    assert_eq!(selected, expected);
    selected.push(MANIFEST.to_owned());
    let pushed = layout_of(&selected);
    assert!(selected.iter().all(|path| pushed.contains(path)));
}

#[test]
fn a_bundle_ignores_hidden_files_and_the_agents_of_its_project() {
    check(
        "bundle.toml policy.toml roles/a.md !roles/._a.md !._roles !roles/old/b.md programs/lib/x.py \
         !programs/.env !programs/__pycache__/x.pyc !.claude/agents/c.md !notes.md !evals/one.toml",
    );
    check("bundle.toml tools/rates.toml !.claude/agents/c.md");
    check("roles/a.md plans/default.toml !job.toml");
}

#[test]
fn a_project_contributes_only_its_agent_folders() {
    check(
        ".claude/agents/a.md .claude/agents/team/b.md !.claude/agents/README.md !.claude/agents/._a.md \
         !.claude/commands/c.md .github/agents/d.agent.md .opencode/agent/e.md .opencode/agents/f.md agents/g.md \
         !docs/h.md !tools/build.toml !programs/x.py !roles/web.md !CLAUDE.md",
    );
    check("bundle.toml plans/default.toml .claude/agents/a.md !docs/h.md");
}

#[test]
fn other_folders_are_searched() {
    check(
        "a.md tools/b.md deep/er/c.md !README.de.md !x.prompt.md !s/SKILL.md !anthill-out/r/r.md !.git/d.md",
    );
    check("top.md plugins/web/agents/a.md !plugins/web/commands/b.md !docs/c.md");
}
