//! `anthill plan`: shows a job's plan and estimated cost without running it. If a daemon would run the job, the
//! forecast uses its models, its prices and its limits for the caller's tenant.

use std::sync::Arc;

use anthill_actors::gate::Gate;
use anthill_actors::planner::format_limits;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::job::choice::SubmissionChoice;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::chunk_warning;
use anthill_contracts::ports::policy::NoRules;
use anthill_contracts::ports::policy::Policy as _;
use anthill_contracts::ports::sources::DocumentListing;
use anthill_knowledge::similarity::CardEmbedder;
use anthill_supervisors::forecast;
use anthill_supervisors::submission_choices::{Chooser, has_choices, has_needs};
use anthill_supervisors::table::TableLoader;

use crate::commands::switches::add_table_images;
use crate::commands::{GlobalOptions, PlanArguments};
use crate::connect::{self, JobBackend};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::job_file::{self, JobFlags};
use crate::offline::OfflineKnowledge;
use crate::view::rows::describe_table;
use crate::{blocking, boot, bundles, display, tables};

/// Prints a job's forecast.
pub(super) fn plan(
    common: &GlobalOptions,
    arguments: PlanArguments,
    labels: Vec<(String, String)>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let flags = JobFlags {
        inputs: arguments.job.inputs,
        goal: arguments.job.goal,
        model: arguments.job.model,
        budget: arguments.budget,
        workspace: None,
        rows: arguments.job.rows,
    };
    connect::fetch_missing_bundle(&setting, arguments.job.job.as_deref())?;
    let mut spec = job_file::load_or_build(arguments.job.job.as_deref(), flags)?;
    spec.labels.extend(labels);
    add_table_images(&mut spec, connect::is_remote(&setting))?;
    let has_rows = spec.rows.is_some();
    let tables = spec.inputs.iter().filter(|_| !has_rows && spec.bundle.is_some());
    for warning in tables.filter_map(|input| chunk_warning(input.path.file_name()?.to_str()?)) {
        crate::notices::notice(&format!("warning: {warning}"));
    }
    let forecast = blocking::block_on(Box::pin(compute_forecast(&setting, spec)))?;
    if console.is_json() {
        console.document(&forecast)?;
    } else {
        print(
            &forecast,
            forecast.nodes.first().filter(|_| has_rows).map(|node| node.tasks),
            console,
        )?;
    }
    Ok(0)
}

async fn compute_forecast(setting: &CommandContext, mut spec: JobSpec) -> Result<Forecast, CommandFailure> {
    let roles = bundles::roles_for_job(&spec)?;
    if let Some(place) = JobBackend::with_daemon(setting).await? {
        let spec = place
            .prepare_spec(spec, roles.bundle(), &connect::output_record_dir(setting))
            .await?;
        return Ok(place.control.forecast(spec).await?);
    }
    let listing = list_inputs(setting, &spec)?;
    let models = boot::models(&setting.config, boot::clock())?;
    let open = |spec: &JobSpec| boot::open_sources(spec, &setting.config.data.dir);
    let files = TableLoader {
        roles: &roles,
        rules: &NoRules,
        open: &open,
        is_shadow: false,
    }
    .load(&mut spec)?;
    for line in spec
        .table()
        .into_iter()
        .flat_map(|table| describe_table(table, files.source.as_ref()))
    {
        crate::notices::notice(&format!("table: {line}"));
    }
    let estimate =
        |spec: &JobSpec, roles: &Roles| match forecast::forecast_job(spec, roles, &listing, &*models) {
            Err(problem) if problem.code == &codes::KEY_MISSING => {
                crate::notices::notice(&format!("warning: to run this job, {}", problem.message));
                // A forecast reads prices and context windows, and sends no request.
                let keys = Arc::new(|_: &str| Some("unused".to_owned()));
                let priced = boot::models_with_keys(&setting.config, boot::clock(), keys)?;
                forecast::forecast_job(spec, roles, &listing, &*priced)
            }
            forecast => forecast,
        };
    if !has_choices(&spec, roles.bundle()) {
        return Ok(estimate(&spec, &roles)?);
    }
    let policy = boot::policy(&setting.config)?.rules(roles.bundle());
    let policy = policy.map_err(|problem| UserError::new(&codes::POLICY_INVALID, problem))?;
    let listed = forecast::input_listing(&listing)?;
    let mut embedder = None;
    if has_needs(&spec, roles.bundle()) {
        let client = boot::embeddings(&setting.config, boot::clock())?;
        embedder = boot::embedder(&setting.config, client)
            .await?
            .map(CardEmbedder::new);
    }
    let learned = match boot::open_knowledge_read_only(&setting.config)? {
        Some(_) if spec.knowledge.used => Some(OfflineKnowledge::start(&setting.config).await?),
        _ => None,
    };
    let knowledge = learned.as_ref().map(|learned| &learned.handle);
    let chooser = Chooser {
        spec: &spec,
        roles: &roles,
        listed: Some(&listed),
        models: &*models,
        rules: &*policy,
        gate: &Gate::open(),
        workers: &[],
        knowledge,
        embedder: embedder.as_ref(),
    };
    let job = chooser.choose().await;
    if let Some(learned) = learned {
        learned.stop().await?;
    }
    let job = job?;
    let forecast = estimate(&job.spec, &job.roles(&roles)?)?;
    Ok(Forecast {
        choices: job.choices,
        ..forecast
    })
}

/// Prints a choice that is made when a job is submitted, with the reason for it and the options considered.
fn print_choice(choice: &SubmissionChoice, console: &mut Console) -> Result<(), CommandFailure> {
    let of = choice
        .node
        .as_ref()
        .map_or_default(|node| format!(" of `{node}`"));
    console.line(format!(
        "{}{of}: `{}`, because {}",
        choice.subject.as_str(),
        choice.taken,
        choice.why
    ))?;
    let mut table = tables::table(["OPTION", "JOBS", "SUCCESS", "COST", "REJECTED"]);
    for option in &choice.options {
        table.add_row([
            option.name.clone(),
            option.jobs.to_string(),
            option
                .success_milli
                .map_or_default(|milli| format!("{}%", (milli + 5) / 10)),
            if option.usd_micro > 0 {
                Usd(option.usd_micro).to_string()
            } else {
                String::new()
            },
            option.rejected.clone().unwrap_or_default(),
        ]);
    }
    console.line(tables::render(&table))?;
    console.line("")
}

/// Lists the documents that the job would read.
fn list_inputs(setting: &CommandContext, spec: &JobSpec) -> Result<DocumentListing, UserError> {
    if spec.inputs.is_empty() {
        return Ok(DocumentListing::default());
    }
    Ok(boot::open_sources(spec, &setting.config.data.dir)?.list()?)
}

fn print(forecast: &Forecast, rows: Option<u64>, console: &mut Console) -> Result<(), CommandFailure> {
    for choice in &forecast.choices {
        print_choice(choice, console)?;
    }
    let budget = match format_limits(&forecast.budget) {
        limits if limits.is_empty() => "the job has no budget".to_owned(),
        limits => format!("the job pauses at its budget: {limits}"),
    };
    if forecast.plan.is_none() {
        let author = &forecast.author;
        console.line(format!(
            "`{author}` writes the plan when the job starts, so its cost cannot be estimated; {budget}"
        ))?;
        return Ok(());
    }
    let mut table = tables::table(["NODE", "KIND", "ROLE", "TASKS", "TYPICAL", "AT MOST"]);
    for node in &forecast.nodes {
        table.add_row([
            display::sanitize_line(&node.node).into_owned(),
            node.kind.as_str().to_owned(),
            node.role.clone().unwrap_or_default(),
            if node.tasks_guessed {
                format!("about {}", display::count(node.tasks))
            } else {
                display::count(node.tasks)
            },
            format_cost(Some(&node.usual)),
            format_cost(node.most.as_ref()),
        ]);
    }
    console.line(tables::render(&table))?;
    console.line("")?;
    let counted =
        |number: usize, noun| display::count_with_noun(u64::try_from(number).unwrap_or(u64::MAX), noun);
    let mut documents = counted(forecast.documents, "document");
    if forecast.parts > forecast.documents {
        let parts = counted(forecast.parts, "part");
        documents = format!("{documents} in {parts} (`work.chunk_bytes` sets their size)");
    }
    let usual = format_cost(Some(&forecast.usual));
    let most = format_cost(forecast.most.as_ref());
    console.line(match rows {
        Some(rows) => format!(
            "{}, if none is reused; `anthill run --sample 20` measures their cost",
            display::count_with_noun(rows, "row")
        ),
        None => format!("{documents}, plan by {}", forecast.author),
    })?;
    if !forecast.or.is_empty() {
        let others = forecast.or.join("`, `");
        console.line(format!(
            "a learned strategy may select another plan (`{others}`); set `shape` in the job file to pin one"
        ))?;
    }
    console.line(format!("typical: {usual}"))?;
    console.line(format!("at most: {most}"))?;
    for model in &forecast.unpriced {
        console.line(format!(
            "no price is known for `{model}`, so its cost is not included; set it under [models.prices]"
        ))?;
    }
    console.line(budget)
}

fn format_cost(amount: Option<&Amount>) -> String {
    match amount {
        None => "up to the budget".to_owned(),
        Some(amount) if amount.is_zero() => "nothing".to_owned(),
        Some(amount) => display::cost(amount),
    }
}
