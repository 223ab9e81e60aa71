//! Loads a job's table at submission: reading it, matching its columns to the role, and choosing where its rows run.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_actors::memo::row_context_digest;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::{IMAGES_REMEDY, is_image_path};
use anthill_contracts::job::bundle::{CLAIM_TOOL, EVERY_TOOL, RoleRunner};
use anthill_contracts::job::plan::ITEMS_MAX;
use anthill_contracts::job::rows::{OutputField, RowLayout, RowPlacement, RowsSpec, StoredTable};
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::job::table::{
    BatchBuilder, TableCell, TableHeader, TableRequest, TableRow, invalid_table,
};
use anthill_contracts::job::table_source::{LoadedTable, SKIP_ROWS_LABEL, TableSource};
use anthill_contracts::job::wait::is_lead_tool;
use anthill_contracts::ports::policy::Rules;
use anthill_contracts::ports::sources::{DocumentListing, SourceError, SourcesRef};
use anthill_contracts::ports::tool::ToolRun;
use anthill_text::humanize::count_with_noun;
use serde_json::Value;

/// Maximum total size of the cells shown to agents in a job without child jobs, which journals them all in one frame.
const LOCAL_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// The parts of a loaded table that are not in the job's spec.
#[derive(Debug, Default)]
pub struct TableFiles {
    pub blobs: Vec<Blob>,
    pub source: Option<TableSource>,
}

/// Loads jobs' tables. Performs blocking I/O.
pub struct TableLoader<'a> {
    pub roles: &'a Roles,
    /// The job's tool call policy.
    pub rules: &'a dyn Rules,
    /// Opens a job's inputs.
    pub open: &'a dyn Fn(&JobSpec) -> Result<SourcesRef, SourceError>,
    /// Whether the job is a shadow, which cannot have child jobs.
    pub is_shadow: bool,
}

impl TableLoader<'_> {
    /// Loads the table into a spec that already has its row plan, and returns what else to store. A fork reuses its
    /// parent's table.
    pub fn load(&self, spec: &mut JobSpec) -> Result<TableFiles, UserError> {
        let node = spec.plan.as_ref().and_then(|plan| plan.nodes.first());
        let role = node.and_then(|node| self.roles.get(node.role.as_ref()?));
        let (Some(rows), Some(node), Some(role)) = (&spec.rows, node, role) else {
            return Ok(TableFiles::default());
        };
        self.check_key(rows, role)?;
        let (mut table, files) = match rows.table.as_deref() {
            Some(table) => (
                StoredTable {
                    layout: layout(table.layout.header.clone(), rows, role)?,
                    ..table.clone()
                },
                TableFiles::default(),
            ),
            None => self.read(spec, rows, role)?,
        };
        let documents = if spec.inputs.is_empty() {
            DocumentListing::default()
        } else {
            (self.open)(spec)?.list()?
        };
        table.context = row_context_digest(spec, node, self.roles, &documents);
        table.placement = match self.child_job_blocker(role) {
            None if table.batches.len() > 1 => RowPlacement::Children,
            Some(why) if table.rows() > ITEMS_MAX as u64 || table.shown_bytes > LOCAL_BYTES_MAX => {
                return Err(invalid_table(format!(
                    "`{}` {why}, so its table may have at most {ITEMS_MAX} rows and {} MiB: split it",
                    role.name,
                    LOCAL_BYTES_MAX >> 20
                )));
            }
            _ => RowPlacement::Own,
        };
        let path = journaled_path(&rows.path);
        spec.rows = Some(Box::new(RowsSpec {
            path,
            table: Some(Arc::new(table)),
            ..RowsSpec::clone(rows)
        }));
        Ok(files)
    }

    fn read(
        &self,
        spec: &JobSpec,
        rows: &RowsSpec,
        role: &ReadyRole,
    ) -> Result<(StoredTable, TableFiles), UserError> {
        let inputs = vec![InputSpec::whole(rows.path.clone())];
        let request = table_request(rows, role)?;
        let filter = spec
            .labels
            .get(SKIP_ROWS_LABEL)
            .map(|text| text.parse())
            .transpose()?;
        let LoadedTable {
            header,
            batches,
            settings,
            left_out,
            workbook,
            ..
        } = (self.open)(&JobSpec {
            inputs,
            ..spec.clone()
        })?
        .load_table(&request, &filter.unwrap_or_default())?;
        if batches.rows == 0 {
            return Err(invalid_table(
                "the table has no rows below its header: add some, or set `--header none` if that row is data",
            ));
        }
        let mut table = StoredTable {
            layout: layout(header, rows, role)?,
            batches: Vec::new(),
            rows_in_file: batches.rows,
            shown_bytes: 0,
            context: None,
            placement: RowPlacement::Own,
        };
        let mut bodies = batches.finish();
        check_keys(&table.layout, &bodies)?;
        let empty = count_empty_rows(&table.layout, &bodies)?;
        if let Some(size) = rows.sample.filter(|size| *size < table.rows_in_file) {
            bodies = sample(&bodies, size, table.rows_in_file)?;
        }
        for body in &bodies {
            let rows = TableRow::all_in(body)?;
            if table.batches.is_empty() && !spec.uses_images() && role.is_model() {
                warn_about_images(&mut table.layout, &rows);
            }
            table.batches.push((body.digest(), rows.len() as u64));
            for (name, column) in &table.layout.shown {
                table.shown_bytes += rows
                    .iter()
                    .map(|row| (name.len() + row.cell(*column).text().len()) as u64)
                    .sum::<u64>();
            }
        }
        if empty == table.rows_in_file {
            table
                .layout
                .header
                .warnings
                .push("no row runs, because the role's columns are empty in every row".to_owned());
        }
        let mut source = TableSource::default();
        source.description = describe(&table, &settings, &left_out, empty);
        // A sample's rows are easier to review together than at their places in the workbook.
        if let Some((file, placement)) = workbook.filter(|_| table.rows() == table.rows_in_file) {
            let placement = Blob::new(serde_json::to_vec(&placement).map_err(invalid_table)?);
            source.workbook = Some((file.digest(), placement.digest()));
            bodies.extend([file, placement]);
        }
        Ok((
            table,
            TableFiles {
                blobs: bodies,
                source: Some(source),
            },
        ))
    }

    fn check_key(&self, rows: &RowsSpec, role: &ReadyRole) -> Result<(), UserError> {
        let bundle = self.roles.bundle();
        let mut tools = bundle
            .with_delegates([role.name.as_str()])
            .into_iter()
            .filter_map(|name| bundle.role(name))
            .flat_map(|role| &role.tools);
        match tools.find(|name| {
            rows.key.is_none() && bundle.tools.get(*name).is_some_and(|tool| tool.effect.writes())
        }) {
            Some(tool) => Err(invalid_table(RowsSpec::needs_key(tool))),
            None => Ok(()),
        }
    }

    /// Returns why a role's table rows cannot run in child jobs, or `None` if they can. In most such cases, the parent job's
    /// lead would have to make the rows' tool calls anyway.
    fn child_job_blocker(&self, role: &ReadyRole) -> Option<String> {
        if self.is_shadow {
            return Some("runs in a shadow".to_owned());
        }
        if matches!(role.spec.run, RoleRunner::Worker(_)) {
            return Some("is run by workers".to_owned());
        }
        let own = &self.roles.bundle().tools;
        let needs_lead = |name: &str| {
            !role.is_model()
                || [EVERY_TOOL, CLAIM_TOOL].contains(&name)
                || is_lead_tool(name)
                || self.rules.may_apply(name)
                || own
                    .get(name)
                    .is_some_and(|tool| tool.effect.writes() || matches!(tool.run, ToolRun::Mcp(_)))
        };
        role.spec
            .tools
            .iter()
            .find(|name| needs_lead(name))
            .map(|name| format!("has the tool `{name}`"))
    }
}

fn table_request(rows: &RowsSpec, role: &ReadyRole) -> Result<TableRequest, UserError> {
    let expected = expected_column(rows, &output_fields(role))?.map(|(_, column)| column.to_owned());
    Ok(TableRequest {
        columns: role
            .spec
            .columns
            .iter()
            .chain(&rows.key)
            .cloned()
            .chain(expected)
            .collect(),
        sheet: rows.sheet.clone(),
        header: rows.header.clone(),
        encoding: rows.encoding.clone(),
        shows_all: role.spec.columns.is_empty(),
    })
}

/// Counts the rows in which all cells that the agent would get are empty.
fn count_empty_rows(layout: &RowLayout, bodies: &[Blob]) -> Result<u64, UserError> {
    let is_empty = |row: &TableRow| {
        layout
            .shown
            .iter()
            .all(|(_, column)| row.cell(*column).text().trim().is_empty())
    };
    let counts = bodies
        .iter()
        .map(|body| Ok(TableRow::all_in(body)?.into_iter().filter(is_empty).count() as u64));
    counts.sum()
}

fn warn_about_images(layout: &mut RowLayout, rows: &[TableRow]) {
    let RowLayout { shown, header, .. } = layout;
    let has_images = |column: usize| rows.iter().any(|row| is_image_path(row.cell(column).text()));
    header.warnings.extend(
        shown
            .iter()
            .find(|(_, column)| has_images(*column))
            .map(|(name, _)| {
                format!(
                    "the column `{name}` names images, but the model sees only their names; {IMAGES_REMEDY}"
                )
            }),
    );
}

/// Describes how a table was read, so that the user can spot a wrong guess.
fn describe(table: &StoredTable, settings: &[String], left_out: &[String], empty: u64) -> String {
    let mut parts = vec![
        [&[count_with_noun(table.rows_in_file, "row")], settings]
            .concat()
            .join(", "),
    ];
    parts.extend((!left_out.is_empty()).then(|| format!("left out {}", left_out.join(", "))));
    parts.extend((empty > 0).then(|| {
        format!(
            "skips {} where the agent's cells are empty",
            count_with_noun(empty, "row")
        )
    }));
    parts.join("; ")
}

fn layout(header: TableHeader, rows: &RowsSpec, role: &ReadyRole) -> Result<RowLayout, UserError> {
    let fields = output_fields(role);
    let expected = expected_column(rows, &fields)?
        .map(|(field, name)| header.column(name).map(|column| (field, column)))
        .transpose()?;
    let is_hidden = |position: &usize| expected.is_some_and(|(_, column)| column == *position);
    let named = role
        .spec
        .columns
        .iter()
        .map(|name| Ok((name.clone(), header.column(name)?)));
    let mut shown = named.collect::<Result<Vec<_>, UserError>>()?;
    if shown.is_empty() {
        shown = header
            .columns
            .iter()
            .map(|column| column.name.clone())
            .zip(0..)
            .filter(|(_, position)| !is_hidden(position))
            .collect();
    }
    let key = rows.key.as_ref().map(|name| header.column(name)).transpose()?;
    if shown.is_empty()
        || shown
            .iter()
            .map(|(_, position)| position)
            .chain(&key)
            .any(is_hidden)
    {
        return Err(invalid_table(
            "the column of expected values is hidden from the agent, so it cannot be its input or the key",
        ));
    }
    Ok(RowLayout {
        header,
        shown,
        key,
        expected,
        fields,
    })
}

/// Returns the index of the scored field, and the name of the column with its expected values.
fn expected_column<'a>(
    rows: &'a RowsSpec,
    fields: &[OutputField],
) -> Result<Option<(usize, &'a str)>, UserError> {
    let Some(text) = &rows.expected else {
        return Ok(None);
    };
    let (name, column) = text.split_once('=').unwrap_or((text, text));
    let named = fields
        .iter()
        .position(|field| field.name().eq_ignore_ascii_case(name))
        .map(|field| (field, column));
    named
        .or((fields.len() == 1).then_some((0, text)))
        .map(Some)
        .ok_or_else(|| {
            let known: Vec<_> = fields.iter().map(OutputField::name).collect();
            invalid_table(format!(
                "invalid `expected`: write `FIELD={column}`, with one of the fields {}",
                known.join(", ")
            ))
        })
}

/// Returns a role's output fields, which are the properties of its contract, with the required ones first. If there are no
/// properties, returns a single field for the whole answer.
fn output_fields(role: &ReadyRole) -> Vec<OutputField> {
    let schema = role
        .contract(false)
        .map_or(&Value::Null, |contract| &contract.schema.schema);
    let list = |value: &Value| -> Vec<String> {
        value
            .as_array()
            .into_iter()
            .flatten()
            .map(|value| TableCell::from(value.clone()).text().to_owned())
            .collect()
    };
    let properties = schema["properties"].as_object().into_iter().flatten();
    let mut fields: Vec<_> = properties
        .map(|(key, field)| OutputField {
            key: Some(key.clone()),
            choices: list(&field["enum"]),
        })
        .collect();
    let required = list(&schema["required"]);
    fields.sort_by_key(|field| {
        required
            .iter()
            .position(|name| name == field.name())
            .unwrap_or(usize::MAX)
    });
    if fields.is_empty() {
        fields.push(OutputField {
            key: None,
            choices: Vec::new(),
        });
    }
    fields
}

fn check_keys(layout: &RowLayout, bodies: &[Blob]) -> Result<(), UserError> {
    let mut seen = HashMap::new();
    for body in bodies.iter().filter(|_| layout.key.is_some()) {
        for row in TableRow::all_in(body)? {
            let key = layout.label(&row);
            if key.is_empty() {
                return Err(invalid_table(format!(
                    "row {} has no key: give each row its own",
                    row.0
                )));
            }
            if let Some(other) = seen.insert(Digest::of(key.as_bytes()), row.0) {
                return Err(invalid_table(format!(
                    "rows {other} and {} have the key `{key:.80}`: give each row its own",
                    row.0
                )));
            }
        }
    }
    Ok(())
}

/// Samples `size` of `all` rows. They are evenly spaced, because tables are often sorted.
fn sample(bodies: &[Blob], size: u64, all: u64) -> Result<Vec<Blob>, UserError> {
    let mut sample = BatchBuilder::default();
    let mut position = 0;
    for body in bodies {
        for row in TableRow::all_in(body)? {
            if position == sample.rows * all / size {
                sample.push(&row)?;
            }
            position += 1;
        }
    }
    Ok(sample.finish())
}

/// Returns a table's path without this node's private directories. An upload's path retains its tenant and digest,
/// which erasure needs.
fn journaled_path(path: &Path) -> PathBuf {
    let is_digest = |name: &str| {
        format!("b3:{}", name.trim_start_matches("b3:"))
            .parse::<Digest>()
            .is_ok()
    };
    let upload = path.iter().position(|name| name.to_str().is_some_and(is_digest));
    match upload {
        Some(position) => path.iter().skip(position.saturating_sub(1)).collect(),
        None => path.file_name().unwrap_or_default().into(),
    }
}
