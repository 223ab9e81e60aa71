//! Handles the form that submits a job: packs its documents into an archive, uploads that, and submits the job.

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;

use anthill_api::TenantSemaphores;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::ports::identity::CallerRole;
use axum::body::Body;
use axum::extract::multipart::MultipartError;
use axum::extract::{DefaultBodyLimit, FromRequest as _, Multipart, Request};
use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::actions::parse_object;
use crate::api::parse;
use crate::site::{FormFields, invalid_request};
use crate::visit::Visit;

/// Maximum size of the form with its documents.
pub(crate) const BYTES_MAX: usize = 64 * 1024 * 1024;

/// Limits the number of upload forms that one tenant has in memory at once.
static UPLOAD_PERMITS: LazyLock<TenantSemaphores> = LazyLock::new(|| TenantSemaphores::new(2));

/// Returns a tar archive of files, given by name and content. The same files give the same bytes.
pub fn archive<'a>(files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, name, content)?;
    }
    builder.into_inner()
}

/// Submits the job that a form describes, and returns the path of its page.
pub(crate) async fn submit(visit: &Visit, request: Request) -> Result<String, UserError> {
    visit.require(CallerRole::Developer)?;
    let _room = UPLOAD_PERMITS
        .semaphore(visit.me.tenant.as_ref())
        .try_acquire_owned()
        .map_err(|_| UserError::new(&codes::SERVER_BUSY, "too many uploads are in flight"))?;
    let (form, [files, table]) = read_form(visit, request).await?;
    let api = visit.api.for_tenant(form.get("tenant"));
    let mut spec = job_spec(&form)?;
    let mut inputs = Vec::from_iter(
        Some(form.get("folder"))
            .filter(|folder| !folder.is_empty())
            .map(|folder| json!({ "path": folder })),
    );
    let upload = async |archive: Vec<u8>| {
        let mut upload: Value = parse(
            &api.send(api.request(Method::POST, "uploads"), Body::from(archive))
                .await?,
        )?;
        Ok::<_, UserError>(upload["path"].take())
    };
    if let Some(archive) = pack(files)? {
        inputs.push(json!({ "path": upload(archive).await? }));
    }
    if let Some(archive) = pack(table)? {
        if spec.get("bundle").is_none() {
            return Err(invalid_request(
                "rows need a bundle: choose the one with their role",
            ));
        }
        spec["rows"] = spec["rows"].as_object().cloned().unwrap_or_default().into();
        spec["rows"]["path"] = upload(archive).await?;
    }
    if inputs.is_empty() && spec.get("bundle").is_none() {
        return Err(invalid_request(
            "the built-in brief needs documents: choose some under Documents",
        ));
    }
    spec["inputs"] = inputs.into();
    let request = api
        .request(Method::POST, "jobs")
        .header("idempotency-key", form.get("key"));
    let submitted: Value = parse(&api.send(request, spec.to_string().into()).await?)?;
    Ok(format!(
        "jobs/{}",
        submitted["job_id"].as_str().unwrap_or_default()
    ))
}

type Files = BTreeMap<String, Vec<u8>>;

/// Reads the fields, the documents and the table. The CSRF token must come before the first file.
async fn read_form(visit: &Visit, mut request: Request) -> Result<(FormFields, [Files; 2]), UserError> {
    let broken = |error: MultipartError| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => invalid_request(format!(
            "the documents exceed {} MiB: submit them with `anthill run`",
            BYTES_MAX >> 20
        )),
        _ => invalid_request("the form is incomplete: send it again"),
    };
    DefaultBodyLimit::max(BYTES_MAX).apply(&mut request);
    let mut parts = Multipart::from_request(request, &())
        .await
        .map_err(|_| invalid_request("expected a form with files"))?;
    let mut form = FormFields::default();
    let mut files = <[Files; 2]>::default();
    while let Some(part) = parts.next_field().await.map_err(broken)? {
        let Some(name) = part.file_name().map(|name| name.replace("%22", "\"")) else {
            let name = part.name().unwrap_or_default().to_owned();
            form.0
                .insert(name, part.text().await.map_err(broken)?.replace("\r\n", "\n"));
            continue;
        };
        visit.check_csrf(form.get("csrf"))?;
        // A file input with no file selected has an empty file name.
        if !name.is_empty()
            && files[usize::from(part.name() == Some("rows"))]
                .insert(name.clone(), part.bytes().await.map_err(broken)?.into())
                .is_some()
        {
            return Err(invalid_request(format!(
                "two documents are named `{name}`: rename one"
            )));
        }
    }
    visit.check_csrf(form.get("csrf"))?;
    Ok((form, files))
}

/// Packs the files into an archive. A single file that is already an archive is passed through.
fn pack(mut files: Files) -> Result<Option<Vec<u8>>, UserError> {
    let is_archive = |name: &String| {
        [".zip", ".tar", ".tar.gz", ".tgz"]
            .iter()
            .any(|ending| name.to_lowercase().ends_with(ending))
    };
    if files.len() <= 1 && files.keys().all(is_archive) {
        return Ok(files.pop_first().map(|(_, content)| content));
    }
    let packed = archive(
        files
            .iter()
            .map(|(name, content)| (name.as_str(), content.as_slice())),
    );
    packed
        .map(Some)
        .map_err(|error| invalid_request(format!("invalid name of a document: {error}")))
}

fn job_spec(form: &FormFields) -> Result<Value, UserError> {
    let mut spec = match form.get("settings") {
        "" => json!({}),
        settings => parse_object(settings, "further settings")?,
    };
    if spec.get("inputs").is_some() {
        return Err(invalid_request(
            "invalid further settings: choose `inputs` with the fields for documents and folder",
        ));
    }
    if !form.get("model").is_empty() && serde_json::from_value::<ModelName>(json!(form.get("model"))).is_err()
    {
        return Err(invalid_request(
            "invalid model: expected `PROVIDER/NAME`, such as `openai/gpt-5`",
        ));
    }
    spec["name"] = json!("job");
    for name in ["name", "goal", "bundle", "model"] {
        if !form.get(name).is_empty() {
            spec[name] = json!(form.get(name));
        }
    }
    if !form.get("usd").is_empty() {
        let usd: f64 = form
            .get("usd")
            .parse()
            .map_err(|_| invalid_request("invalid budget: expected dollars, such as 0.50"))?;
        let mut budget = spec["budget"].as_object().cloned().unwrap_or_default();
        budget.insert("usd".to_owned(), json!(usd));
        spec["budget"] = budget.into();
    }
    if !form.get("draft").is_empty() {
        spec["draft"] = json!(true);
    }
    Ok(spec)
}
