//! The native composers and checks of the brief's roles, which build the models' inputs and turn their responses into
//! artifacts.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::artifact::{Violation, encode_body};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::document::{DocumentSlice, Passage};
use anthill_contracts::job::listed_inputs;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::native::{
    AnswerError, CheckVerdict, Composer, Composition, NativeCheck, NativeError, PieceRanking, PromptMaterial,
    PromptPiece, TaskView, ValidatedAnswer, WorkView,
};
use anthill_contracts::ports::sources::InputSources;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::answer::{FindingsAnswer, OutlineAnswer};
use crate::brief::{Brief, Finding, Findings};
use crate::check::{FindingsRequirements, ScoringTarget, check_brief, check_findings};
use crate::compose;
use crate::extract::{self, ReaderReport};
use crate::limits::BriefLimits;

/// The template variables that these roles provide in addition to the common ones.
const TEMPLATE_VARIABLES: &[&str] = &[
    "claims_max",
    "claims_per_document_max",
    "path",
    "sections_max",
    "words_max",
];

/// Version of the built-in model's ranking. Results from another version are not reused.
const RANKING_VERSION: u32 = 2;

/// Turns one document into findings.
pub(crate) struct FindingsComposer;

/// Turns findings into a brief.
pub(crate) struct OutlineComposer;

/// Turns the findings of an agent that uses tools into a brief.
pub(crate) struct AnswerComposer;

/// Checks findings against their document.
pub(crate) struct FindingsCheck;

/// Checks a brief against its sources.
pub(crate) struct BriefCheck;

struct ReaderComposition {
    spec: Arc<JobSpec>,
    slice: DocumentSlice,
    passages: Vec<Passage>,
}

struct WriterComposition {
    spec: Arc<JobSpec>,
    findings: Vec<Finding>,
    coverage: Arc<Coverage>,
}

struct GeneralistComposition {
    spec: Arc<JobSpec>,
    coverage: Arc<Coverage>,
}

impl Composer for FindingsComposer {
    fn words(&self) -> &'static [&'static str] {
        TEMPLATE_VARIABLES
    }

    fn begin(
        &self,
        task: &TaskView,
        sources: &dyn InputSources,
    ) -> Result<Box<dyn Composition>, NativeError> {
        let slice = task
            .document()
            .ok_or_else(|| AgentFailure::defect("a reader without a document"))?;
        Ok(Box::new(ReaderComposition {
            spec: Arc::clone(&task.spec),
            passages: listed_inputs::read(sources, slice)?,
            slice: slice.clone(),
        }))
    }

    fn for_critic(&self, body: &[u8]) -> Option<PromptMaterial> {
        let findings: Findings = serde_json::from_slice(body).ok()?;
        claims_for_critic(&findings.claims)
    }

    fn wishes(&self, spec: &JobSpec) -> Value {
        with_ranking_version(spec, json!(BriefLimits::from_spec(spec).claims_per_document_max))
    }
}

impl Composition for ReaderComposition {
    fn material(&self) -> PromptMaterial {
        let output = BriefLimits::from_spec(&self.spec);
        let claims_max = output.claims_per_document_max;
        let pieces = self.passages.iter().map(|passage| PromptPiece {
            text: passage.text.clone(),
            heading: passage.heading.clone(),
            data: json!(passage),
        });
        let mut words = limit_variables(output, claims_max);
        words.insert("path".to_owned(), quote_path(&self.slice.path).into());
        PromptMaterial {
            words,
            data: to_json_object(
                json!({ "kind": "read", "path": self.slice.path, "claims_max": claims_max }),
            ),
            pieces: pieces.collect(),
            list: "passages",
            ranking: PieceRanking::ByQuestion,
        }
    }

    fn compose(
        &self,
        answer: ValidatedAnswer<'_>,
        sources: &dyn InputSources,
    ) -> Result<Vec<u8>, AnswerError> {
        let ReaderReport { body, evidence } = parse_response(answer.value)?;
        let placed = compose::locate_findings(body, Some(&self.slice.path), &self.passages, sources);
        let findings = placed.map_err(|error| AgentFailure::from(&error))?;
        // If the document has changed, a missing quotation is not the model's fault.
        listed_inputs::ensure_unchanged(sources, Some(&self.slice))?;
        Ok(encode_body(&drop_unlocated(ReaderReport {
            body: findings,
            evidence,
        })))
    }
}

impl Composer for OutlineComposer {
    fn words(&self) -> &'static [&'static str] {
        TEMPLATE_VARIABLES
    }

    fn begin(
        &self,
        task: &TaskView,
        sources: &dyn InputSources,
    ) -> Result<Box<dyn Composition>, NativeError> {
        let mut reports = decode_reports(task)?;
        let changed = listed_inputs::changed_paths(sources, &task.coverage, quoted_paths(&reports))?;
        if !changed.is_empty() {
            return Err(NativeError::Changed(changed));
        }
        for report in &mut reports {
            compose::drop_quarantined(&mut report.body, &task.coverage);
        }
        Ok(Box::new(WriterComposition {
            findings: compose::select_findings(
                &task.spec.goal,
                extract::rank(reports),
                &BriefLimits::from_spec(&task.spec),
            ),
            spec: Arc::clone(&task.spec),
            coverage: Arc::clone(&task.coverage),
        }))
    }

    fn wishes(&self, spec: &JobSpec) -> Value {
        with_ranking_version(spec, json!(BriefLimits::from_spec(spec)))
    }

    fn for_critic(&self, body: &[u8]) -> Option<PromptMaterial> {
        brief_for_critic(body)
    }

    fn partial(&self, task: &TaskView, sources: &dyn InputSources) -> Result<Option<Vec<u8>>, NativeError> {
        let mut reports = decode_reports(task)?;
        let mut coverage = Coverage::clone(&task.coverage);
        let changed = listed_inputs::changed_paths(sources, &coverage, quoted_paths(&reports))?;
        coverage.mark_changed(changed);
        for report in &mut reports {
            compose::drop_quarantined(&mut report.body, &coverage);
        }
        let spec = &task.spec;
        let brief = compose::partial_brief(
            &spec.goal,
            extract::rank(reports),
            &coverage,
            &BriefLimits::from_spec(spec),
        );
        Ok(Some(encode_body(&compose::with_provenance(brief, sources)?)))
    }
}

impl Composition for WriterComposition {
    fn material(&self) -> PromptMaterial {
        let output = BriefLimits::from_spec(&self.spec);
        PromptMaterial {
            words: limit_variables(output, output.claims_max),
            data: to_json_object(json!({
                "kind": "write",
                "sections_max": output.sections_max,
                "claims_max": output.claims_max,
                "words_max": output.words_max,
            })),
            pieces: numbered_findings(&self.findings),
            list: "findings",
            ranking: PieceRanking::Listed,
        }
    }

    fn compose(
        &self,
        answer: ValidatedAnswer<'_>,
        sources: &dyn InputSources,
    ) -> Result<Vec<u8>, AnswerError> {
        let outline: OutlineAnswer = parse_response(answer.value)?;
        let brief = compose::brief_from_outline(&self.spec.goal, &outline, &self.findings, &self.coverage)?;
        Ok(encode_body(&compose::with_provenance(brief, sources)?))
    }
}

impl Composer for AnswerComposer {
    fn words(&self) -> &'static [&'static str] {
        TEMPLATE_VARIABLES
    }

    fn begin(&self, task: &TaskView, _: &dyn InputSources) -> Result<Box<dyn Composition>, NativeError> {
        Ok(Box::new(GeneralistComposition {
            spec: Arc::clone(&task.spec),
            coverage: Arc::clone(&task.coverage),
        }))
    }

    fn wishes(&self, spec: &JobSpec) -> Value {
        with_ranking_version(spec, json!(BriefLimits::from_spec(spec)))
    }

    fn for_critic(&self, body: &[u8]) -> Option<PromptMaterial> {
        brief_for_critic(body)
    }
}

impl Composition for GeneralistComposition {
    fn material(&self) -> PromptMaterial {
        let output = BriefLimits::from_spec(&self.spec);
        PromptMaterial {
            words: limit_variables(output, output.claims_max),
            data: to_json_object(json!({ "kind": "answer", "claims_max": output.claims_max })),
            ..PromptMaterial::default()
        }
    }

    /// Ignores quotations from documents that have changed since they were read.
    fn compose(
        &self,
        answer: ValidatedAnswer<'_>,
        sources: &dyn InputSources,
    ) -> Result<Vec<u8>, AnswerError> {
        let ReaderReport::<FindingsAnswer> {
            body: mut parsed,
            mut evidence,
        } = parse_response(answer.value)?;
        let had_claims = !parsed.claims.is_empty();
        if let Some(evidence) = &mut evidence {
            let set_aside = &self.coverage.set_aside;
            evidence.retain(&mut parsed.claims, |claim| {
                claim.quotes.iter().all(|quote| !set_aside.contains(&quote.path))
            });
        }
        let parsed = compose::without_quotes_from(parsed, &self.coverage.set_aside);
        if had_claims && parsed.claims.is_empty() {
            let paths: Vec<&str> = self.coverage.set_aside.iter().map(String::as_str).collect();
            let detail = format!(
                "all findings come from documents that have changed: `{}`",
                paths.join("`, `")
            );
            return Err(listed_inputs::changed_input_failure(detail).into());
        }
        let named = compose::named_paths(&parsed);
        let findings = compose::locate_findings(parsed, None, &[], sources);
        let changed = listed_inputs::changed_paths(sources, &self.coverage, named)?;
        if !changed.is_empty() {
            return Err(AnswerError::Hindered(NativeError::Changed(changed)));
        }
        let body = findings.map_err(|error| AgentFailure::from(&error))?;
        let findings = extract::rank(vec![drop_unlocated(ReaderReport { body, evidence })])
            .pop()
            .unwrap_or_default();
        let coverage = Coverage {
            opened: Some(answer.opened.clone()),
            ..Coverage::clone(&self.coverage)
        };
        let spec = &self.spec;
        let brief =
            compose::brief_from_findings(&spec.goal, &findings, &coverage, &BriefLimits::from_spec(spec))?;
        Ok(encode_body(&compose::with_provenance(brief, sources)?))
    }
}

impl NativeCheck for FindingsCheck {
    fn check(&self, work: &WorkView, sources: &dyn InputSources) -> Result<CheckVerdict, NativeError> {
        let document = work.document.as_ref();
        listed_inputs::ensure_unchanged(sources, document)?;
        let findings: Findings = match serde_json::from_slice(work.body.bytes()) {
            Ok(findings) => findings,
            Err(error) => return Ok(invalid_body_verdict(work, &error)),
        };
        let path = document.map(|document| document.path.as_str());
        let wanted = ScoringTarget::new(&work.spec, path);
        let rule = FindingsRequirements {
            path,
            claims_max: BriefLimits::from_spec(&work.spec).claims_per_document_max,
            wanted: Some(&wanted),
        };
        fail_if_unfixable(check_findings(&findings, rule, sources))
    }
}

impl NativeCheck for BriefCheck {
    fn check(&self, work: &WorkView, sources: &dyn InputSources) -> Result<CheckVerdict, NativeError> {
        let brief: Brief = match serde_json::from_slice(work.body.bytes()) {
            Ok(brief) => brief,
            Err(error) => return Ok(invalid_body_verdict(work, &error)),
        };
        // The author cannot fix claims about documents that have changed.
        let cited: BTreeSet<String> = brief
            .citations
            .iter()
            .map(|citation| citation.path.clone())
            .collect();
        let coverage = &work.coverage;
        let aside = coverage.set_aside.intersection(&cited).cloned();
        let mut changed: Vec<String> = aside.collect();
        changed.extend(listed_inputs::changed_paths(sources, coverage, cited)?);
        if !changed.is_empty() {
            return Err(NativeError::Changed(changed));
        }
        let spec = &work.spec;
        fail_if_unfixable(check_brief(
            &brief,
            &spec.goal,
            &BriefLimits::from_spec(spec),
            sources,
        ))
    }
}

/// Turns a verdict into an error if it has a violation that no worker can fix: the process has too many open files, or
/// a source file is missing or changed.
fn fail_if_unfixable(verdict: CheckVerdict) -> Result<CheckVerdict, NativeError> {
    let hindrances = [ReasonCode::DescriptorsExhausted, ReasonCode::InputChanged];
    let found = hindrances.iter().find_map(|reason| {
        let mut violations = verdict.violations.iter();
        violations.find(|violation| violation.reason == *reason)
    });
    match found {
        None => Ok(verdict),
        Some(error) => Err(NativeError::Failure(AgentFailure {
            reason: error.reason,
            detail: error.detail.clone(),
            concerns_job: error.reason == ReasonCode::DescriptorsExhausted,
        })),
    }
}

fn invalid_body_verdict(work: &WorkView, error: &serde_json::Error) -> CheckVerdict {
    CheckVerdict {
        violations: vec![Violation {
            reason: ReasonCode::ContractViolation,
            detail: format!("invalid `{}`: {error}", work.contract),
        }],
        score_milli: Some(0),
    }
}

/// If the job uses the built-in model, adds `RANKING_VERSION` to `wishes`. These are the settings that must match for
/// an earlier job's work to be reused.
fn with_ranking_version(spec: &JobSpec, wishes: Value) -> Value {
    if spec.model == ModelName::default() {
        json!([wishes, RANKING_VERSION])
    } else {
        wishes
    }
}

/// Drops the built-in model's claims whose quotations could not be located, because a retry would only repeat them.
fn drop_unlocated(mut report: ReaderReport<Findings>) -> ReaderReport<Findings> {
    if let Some(evidence) = &mut report.evidence {
        evidence.retain(&mut report.body.claims, |claim| {
            claim.quotes.iter().all(|quote| quote.place.is_some())
        });
    }
    report
}

fn quoted_paths(reports: &[ReaderReport<Findings>]) -> BTreeSet<String> {
    compose::quoted_paths(reports.iter().map(|report| &report.body))
}

/// Decodes the readers' reports.
fn decode_reports(task: &TaskView) -> Result<Vec<ReaderReport<Findings>>, AgentFailure> {
    let decoded = task.outputs.iter().map(|body| {
        let digest = body.digest();
        serde_json::from_slice(body.bytes())
            .map_err(|error| AgentFailure::defect(format!("{digest} does not decode: {error}")))
    });
    decoded.collect()
}

/// Deserializes a response that has passed its contract. If the type and the contract disagree, the error is returned
/// as a violation.
fn parse_response<T: DeserializeOwned>(value: Value) -> Result<T, Vec<Violation>> {
    serde_json::from_value(value).map_err(|error| {
        vec![Violation {
            reason: ReasonCode::ContractViolation,
            detail: error.to_string(),
        }]
    })
}

fn brief_for_critic(body: &[u8]) -> Option<PromptMaterial> {
    let brief: Brief = serde_json::from_slice(body).ok()?;
    claims_for_critic(&compose::claims_with_quotes(&brief))
}

/// Returns the claims as input for a critic, or `None` if there are none.
fn claims_for_critic(claims: &[Finding]) -> Option<PromptMaterial> {
    let material = PromptMaterial {
        data: to_json_object(json!({ "kind": "judge" })),
        pieces: numbered_findings(claims),
        list: "claims",
        ..PromptMaterial::default()
    };
    (!claims.is_empty()).then_some(material)
}

fn numbered_findings(findings: &[Finding]) -> Vec<PromptPiece> {
    let pieces = findings.iter().enumerate().map(|(index, finding)| {
        let mut text = format!("[{}] {}", index + 1, finding.text);
        for quote in &finding.quotes {
            let path = quote_path(&quote.path);
            text.extend(["\n    ", &path, " says: ", &quote.quote]);
        }
        PromptPiece {
            text,
            heading: None,
            data: json!(finding),
        }
    });
    pieces.collect()
}

fn limit_variables(output: BriefLimits, claims_max: u32) -> Map<String, Value> {
    to_json_object(json!({
        "claims_max": claims_max,
        "claims_per_document_max": output.claims_per_document_max,
        "path": "",
        "sections_max": output.sections_max,
        "words_max": output.words_max,
    }))
}

/// Formats a path for a prompt: quoted, with line breaks and control characters escaped, so that a file name cannot
/// pose as a line of the prompt.
fn quote_path(path: &str) -> String {
    Value::from(path).to_string()
}

fn to_json_object(value: impl Serialize) -> Map<String, Value> {
    match json!(value) {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}
