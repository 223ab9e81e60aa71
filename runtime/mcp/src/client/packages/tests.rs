//! The commands of package runners, as people write them.

use super::*;

fn parsed(command: &str) -> Result<Option<Package>, String> {
    Package::parse(
        &command.split(' ').map(str::to_owned).collect::<Vec<_>>(),
        Path::new("/packages"),
    )
}

#[test]
fn a_command_is_split_into_packages_executable_and_arguments() {
    for (command, expected) in [
        ("npx -y @scope/files@1.2 docs -y", "@scope/files@1.2 |  | docs -y"),
        ("/usr/bin/npx --yes --package=tools -- serve", "tools | serve | "),
        (
            "uvx mcp-server-git@1.0 --repository .",
            "mcp-server-git==1.0 | mcp-server-git | --repository .",
        ),
        ("uvx server[cli]@latest", "server[cli] | server | "),
        (
            "uvx --with extra --from tools==2 serve",
            "extra tools==2 | serve | ",
        ),
    ] {
        let package = parsed(command).expect(command).expect(command);
        let parts = [
            package.specs.join(" "),
            package.executable.unwrap_or_default(),
            package.arguments.join(" "),
        ];
        assert_eq!(parts.join(" | "), expected);
    }
    assert_eq!(parsed("node server.js"), Ok(None));
    assert!(parsed("npx -y").is_err() && parsed("uvx --python 3.12 server").is_err());
}

#[test]
fn the_directory_depends_on_the_package_and_not_on_its_arguments() {
    let folders = ["npx files a", "npx -y files b", "npx files@2", "uvx files"];
    let [one, same, newer, python] =
        folders.map(|command| parsed(command).ok().flatten().expect(command).folder);
    assert!(one == same && one != newer && one != python);
}
