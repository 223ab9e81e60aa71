//! The flags that stand for labels, such as `--images`, and the warnings for a job that may need one of them.

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::{IMAGE_EXTENSIONS, IMAGES_LABEL, IMAGES_REMEDY, is_image_path};
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::job::table_source::SKIP_ROWS_LABEL;
use anthill_contracts::job::web::{WEB_LABEL, WEB_TOOLS};
use anthill_documents::{FolderSources, SourceLimits};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches as _};

use crate::{config, display, notices};

// A doc comment here would replace the description of each command that has these flags.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct JobSwitches {
    /// Show the model images and scanned PDFs
    #[arg(long)]
    images: bool,
    /// Offer `web_fetch` and `web_search` to the roles that list them
    #[arg(long)]
    web: bool,
}

impl JobSwitches {
    pub(super) fn labels(self) -> impl Iterator<Item = (String, String)> {
        let labels = [self.images.then_some(IMAGES_LABEL), self.web.then_some(WEB_LABEL)];
        labels
            .into_iter()
            .flatten()
            .map(|name| (name.to_owned(), "true".to_owned()))
    }
}

const SKIP_ROWS: &str = "skip-rows";

/// Adds the flags that `run` and `plan` turn into labels.
pub(super) fn add_job_flags(command: Command) -> Command {
    let help = "Rows to leave out, counted below the header, such as `1,8-9,last,hidden`";
    JobSwitches::augment_args(command).arg(
        Arg::new(SKIP_ROWS)
            .long(SKIP_ROWS)
            .value_name("LIST")
            .action(ArgAction::Append)
            .help_heading("Rows")
            .help(help),
    )
}

pub(super) fn job_labels(matches: &ArgMatches) -> Result<Vec<(String, String)>, clap::Error> {
    let lists = matches.get_many::<String>(SKIP_ROWS);
    let skipped = lists.map(|lists| {
        (
            SKIP_ROWS_LABEL.to_owned(),
            lists.cloned().collect::<Vec<_>>().join(","),
        )
    });
    Ok(JobSwitches::from_arg_matches(matches)?
        .labels()
        .chain(skipped)
        .collect())
}

/// If a table that uses images has no input, adds the images and PDFs in and below the table's directory.
pub(super) fn add_table_images(spec: &mut JobSpec, is_remote: bool) -> Result<(), UserError> {
    let folder = spec.rows.as_ref().and_then(|rows| rows.path.parent());
    let Some(folder) = folder.filter(|_| spec.uses_images() && spec.inputs.is_empty()) else {
        return Ok(());
    };
    // The table may be in a directory of unrelated pictures.
    if is_remote {
        let message =
            "name the directory of the table's images with `--input DIR`; all of its documents are uploaded";
        return Err(UserError::new(&codes::USAGE, message));
    }
    let any_case = |extension: &&str| {
        let letters = extension
            .chars()
            .flat_map(|letter| ['[', letter, letter.to_ascii_uppercase(), ']']);
        "*.".chars().chain(letters).collect()
    };
    let include = IMAGE_EXTENSIONS.iter().chain(&["pdf"]).map(any_case).collect();
    spec.inputs = vec![InputSpec {
        include,
        ..InputSpec::whole(folder.to_owned())
    }];
    Ok(())
}

/// Warns about web tools that are off, and about images among the inputs that will be skipped.
pub(super) fn warn_about_switches(spec: &JobSpec, roles: &Roles) {
    let bundle = roles.bundle();
    let is_web = |tool: &String| WEB_TOOLS.contains(&&**tool) && !bundle.tools.contains_key(tool);
    let users = anthill_actors::planner::roles_using_models(spec, roles);
    let user = users.iter().find(|role| role.spec.tools.iter().any(is_web));
    if let Some(role) = user.filter(|_| !spec.labels.contains_key(WEB_LABEL) && !config::web_settings().is_on)
    {
        notices::notice(&format!(
            "warning: `{}` can read the web only with `--web`",
            role.name
        ));
    }
    let is_text_only = users.is_empty() || users.iter().any(|role| role.spec.compose.is_some());
    if spec.labels.contains_key(IMAGES_LABEL) || spec.workspace.is_some() || is_text_only {
        return;
    }
    let paths =
        FolderSources::open(&spec.inputs, SourceLimits::default()).and_then(|sources| sources.input_paths());
    let images = paths.map_or(0, |paths| paths.iter().filter(|path| is_image_path(path)).count());
    if images > 0 {
        notices::notice(&format!(
            "skipping {} in the input; to show them to the model, {IMAGES_REMEDY}",
            display::count_with_noun(images as u64, "image")
        ));
    }
}
