//! Scripts outside the bundle are found, and other arguments are not mistaken for them.

use super::*;
use crate::folder::tests::reading;

fn outside_of(command: &str) -> Option<String> {
    let argv: Vec<String> = command.split(',').map(str::to_owned).collect();
    unreadable_script(&argv, &[PathBuf::from("/srv/shared")]).map(str::to_owned)
}

#[test]
fn a_script_outside_programs_is_found() {
    for (command, script) in [
        ("python3,count.py", "count.py"),
        (
            "/srv/venv/bin/python3.12,-W,ignore,../count.py,--fast",
            "../count.py",
        ),
        ("bash,-eu,./scripts/run", "./scripts/run"),
        ("sh,run", "run"),
        ("sh,-c,node lib/main.js", "lib/main.js"),
        ("awk,-f,roles/sum.awk", "roles/sum.awk"),
        ("env,LEVEL=2,uv,run,main.py", "main.py"),
        ("java,-jar,/home/ada/app.jar", "/home/ada/app.jar"),
        ("scripts/run.sh", "scripts/run.sh"),
    ] {
        assert_eq!(outside_of(command).as_deref(), Some(script), "{command}");
    }
}

#[test]
fn other_commands_pass() {
    for command in [
        "python3,./programs/count.py,setup.py",
        "programs/lint,main.py",
        "python3,-m,json.tool,a/b",
        "python3,-c,print('a/b.py')",
        "sh,-c,cat > x.py; python3 x.py",
        "perl,-ne,s/a/b/",
        "awk,{ print $1 / 2 }",
        "grep,main.py",
        "node,/usr/lib/node_modules/tool/cli.js",
        "python3,/srv/shared/count.py",
    ] {
        assert_eq!(outside_of(command), None, "{command}");
    }
}

#[test]
fn roles_checks_and_tools_fail_the_check_but_still_load() {
    let role =
        "---\nanthill:\n  run: {program: [sh, run.sh]}\n  checks: [{program: [sh, ../check.sh]}]\n---\n";
    let tool = "description = \"Looks up.\"\neffect = \"read\"\nprogram = [\"sh\", \"tools/look.sh\"]\n";
    let reading = reading(&[("roles/one.md", role), ("tools/look.toml", tool)]);
    assert_eq!(reading.flaws, []);
    let places: Vec<_> = reading
        .check_errors
        .iter()
        .map(|flaw| (&*flaw.file, flaw.line))
        .collect();
    assert_eq!(
        places,
        [("tools/look.toml", 3), ("roles/one.md", 3), ("roles/one.md", 4)]
    );
}
