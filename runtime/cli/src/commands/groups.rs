//! The groups in which `anthill --help` lists the commands.

use std::fmt::Write as _;

use clap::Command;

/// Each heading with its commands. Commands that are not listed here come last.
const GROUPS: [(&str, &str); 5] = [
    (
        "Everyday commands",
        "demo init run chat job approval console doctor explain",
    ),
    (
        "Development commands",
        "plan bundle role tool eval policy artifact knowledge mcp",
    ),
    (
        "Daemon commands",
        "serve reload top tree key tenant node prices audit",
    ),
    ("Incident commands", "pause kill degrade resume effect"),
    ("Data commands", "backup restore migrate gc erase"),
];

/// Replaces the command list in the help with a grouped one, because clap supports only one heading for it.
pub(super) fn with_grouped_help(program: Command) -> Command {
    let help = Command::new("help").about("Print the help of a command");
    let mut left: Vec<&Command> = program.get_subcommands().chain([&help]).collect();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    let header = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let mut add = |heading: &str, commands: Vec<&Command>| {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for command in commands {
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(
                template,
                "  {literal}{:<12}{literal:#} {about}",
                command.get_name()
            );
        }
    };
    for (heading, names) in GROUPS {
        let members = names
            .split(' ')
            .filter_map(|name| left.extract_if(.., |command| command.get_name() == name).next());
        add(heading, members.collect());
    }
    add("Other commands", left);
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}");
    program.help_template(template)
}
