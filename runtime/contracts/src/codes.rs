//! Stable error codes, each with an explanatory page.
//!
//! A code never changes its meaning and is never reused. The pages in `codes/` are compiled in, and
//! `anthill explain CODE` prints them. Each code determines the process's exit code:
//!
//! | exit | meaning |
//! |---|---|
//! | 0 | the job or query succeeded |
//! | 1 | the job failed or was cancelled |
//! | 2 | invalid input: command line, job file, configuration or input files |
//! | 3 | the job can be resumed: the budget is exhausted, documents could not be read, or a person must answer, approve or resolve something |
//! | 4 | a problem with the data directory, the disk, the output folder or an operating system limit, or a missing program or secret |
//! | 5 | a problem with a model provider |
//! | 6 | the requested item does not exist |
//! | 7 | the daemon is unavailable or busy, or denied access |
//! | 70 | a bug in anthill |
//! | 130 | stopped by a signal; the job can be resumed |

/// A stable error code and its documentation.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    /// The printed form of the code, such as `AH0105`.
    pub id: &'static str,
    /// A short description of the error.
    pub title: &'static str,
    /// A one-line suggestion for fixing the error.
    pub remedy: &'static str,
    /// The process's exit code.
    pub exit: u8,
    /// The explanatory page, in Markdown.
    pub page: &'static str,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $id:literal, $exit:literal, $title:literal, $remedy:literal;)*) => {
        $(
            $(#[$doc])*
            pub static $name: Code = Code {
                id: $id,
                title: $title,
                remedy: $remedy,
                exit: $exit,
                page: include_str!(concat!("../codes/", $id, ".md")),
            };
        )*

        /// Every code, in order.
        pub static ALL: &[&Code] = &[$(&$name),*];
    };
}

codes! {
    /// A bug in anthill itself.
    DEFECT = "AH0001", 70, "internal error", "report the bug, with the log and the output of `anthill audit verify`";
    /// Stopped by a signal.
    INTERRUPTED = "AH0002", 130, "interrupted by a signal", "resume the job with `anthill job resume JOB`";
    /// The process has reached its limit of open files.
    DESCRIPTORS_EXHAUSTED = "AH0003", 4, "too many open files", "raise the limit with `ulimit -n 4096`, then `anthill job resume JOB`";
    /// The program was built without a Cargo feature that the request needs.
    FEATURE_MISSING = "AH0004", 2, "a Cargo feature is missing", "build anthill with the feature that the message names, or with its default features";
    /// The job file cannot be read.
    SPEC_MISSING = "AH0101", 2, "cannot read the job file", "check the path";
    /// The job file is not valid TOML or JSON.
    SPEC_SYNTAX = "AH0102", 2, "the job file is not valid TOML or JSON", "fix the reported line";
    /// An unknown key.
    SPEC_KEY = "AH0103", 2, "unknown key", "correct or remove the key";
    /// A value that is not allowed.
    SPEC_VALUE = "AH0104", 2, "invalid value", "fix the reported value";
    /// An input does not exist.
    INPUT_MISSING = "AH0105", 2, "an input does not exist", "check `inputs` in the job file, or `--input`";
    /// No readable document in the inputs.
    INPUT_EMPTY = "AH0106", 2, "no readable documents in the inputs", "see which files were skipped with `anthill doctor --input PATH`";
    /// An input cannot be read.
    INPUT_UNREADABLE = "AH0107", 2, "cannot read an input", "check the permissions";
    /// A path outside the job's inputs.
    INPUT_OUTSIDE = "AH0108", 2, "path is outside the job's inputs", "only files inside the inputs can be read";
    /// An input changed while the job ran.
    INPUT_CHANGED = "AH0109", 1, "an input changed while the job was running", "make sure the files no longer change, then run the job again";
    /// A budget of zero.
    BUDGET_ZERO = "AH0110", 2, "a budget limit is zero", "raise or remove the limit";
    /// The plan is not valid.
    PLAN_INVALID = "AH0111", 2, "invalid plan", "fix the reported problems";
    /// The configuration cannot be read.
    CONFIG_INVALID = "AH0112", 2, "cannot read the configuration", "compare it with config/anthill.toml";
    /// The output cannot be written.
    OUTPUT_NOT_WRITABLE = "AH0113", 4, "cannot write the output", "choose another destination, such as a different directory";
    /// The command line is invalid.
    USAGE = "AH0114", 2, "invalid command line", "see `anthill help`";
    /// A bundle cannot be used.
    BUNDLE_INVALID = "AH0115", 2, "invalid bundle", "fix the reported problem; `anthill bundle check DIR` checks every file";
    /// A table cannot be read, or does not match the role that runs on it.
    TABLE_INVALID = "AH0116", 2, "the table cannot be used", "fix the file, the role or the options for `rows`";
    /// A file exceeds its size limit.
    FILE_TOO_LARGE = "AH0120", 2, "file too large", "check that it is the right file; the message gives the limit";
    /// The standard output stream cannot be written.
    STDOUT_NOT_WRITABLE = "AH0121", 4, "cannot write to standard output", "redirect it elsewhere, or free space at the destination";
    /// The lab executable (`tests/lab`) cannot be started.
    LAB_MISSING = "AH0122", 4, "the lab is not installed", "in a checkout of anthill, run `cargo install --path tests/lab --locked`";
    /// A price table cannot be imported.
    PRICES_INVALID = "AH0123", 2, "cannot import the price table", "pass the raw model_prices_and_context_window.json from LiteLLM's repository";
    /// A policy file cannot be used.
    POLICY_INVALID = "AH0124", 2, "invalid policy", "fix the file, or name another one with `--policy`; `anthill policy check` checks every rule";
    /// A draft would run a program with unrestricted network access.
    DRAFT_UNSAFE = "AH0125", 2, "a draft cannot run a program with an open network", "ask the operator to add it to `policy.draft_safe`, or list a program's hosts in `may.network`";
    /// A certificate cannot be used with its key.
    CERTIFICATE_INVALID = "AH0130", 2, "invalid TLS certificate or key", "fix the reported problem with the files in `serve.tls`";
    /// A certificate has expired.
    CERTIFICATE_ENDED = "AH0131", 2, "the TLS certificate has expired", "renew it; a running daemon loads the new one within a minute";
    /// An MCP server cannot be installed, started or listed.
    MCP_SERVER_FAILED = "AH0132", 2, "an MCP server cannot be used", "fix the reported problem, or set `disabled` for the server in `.mcp.json`";
    /// The data directory is in use.
    DATA_IN_USE = "AH0201", 4, "the data directory is in use", "wait, stop the other process, or use another `--data-dir`";
    /// The data directory cannot be written.
    DATA_NOT_WRITABLE = "AH0202", 4, "cannot write to the data directory", "check its permissions, or use another `--data-dir`";
    /// The disk is full.
    DISK_FULL = "AH0203", 4, "the disk is full", "free some space and try again; resume a job with `anthill job resume JOB`";
    /// The store is damaged.
    DATA_CORRUPT = "AH0204", 4, "the store is damaged", "restore a backup with `anthill restore FILE`; `anthill explain AH0204` lists other options";
    /// The store stopped after a failed write.
    STORE_STOPPED = "AH0205", 4, "the store stopped after a failed write", "check the disk, then `anthill job resume JOB`";
    /// The data was written by a newer version of anthill.
    DATA_TOO_NEW = "AH0206", 4, "the data was written by a newer version of anthill", "upgrade anthill; the data was left untouched";
    /// There is no data directory.
    DATA_MISSING = "AH0207", 4, "data directory not found", "run a job first, or specify the directory with `--data-dir`";
    /// Another lead owns the job.
    FENCED = "AH0208", 4, "another lead owns the job", "see who is running it with `anthill job show JOB`";
    /// The store's queue is full.
    STORE_BUSY = "AH0209", 4, "the store's queue is full", "try again";
    /// A stored blob is missing.
    BLOB_NOT_FOUND = "AH0210", 4, "a stored blob is missing", "`anthill audit verify` reports what refers to it; `anthill restore FILE` restores a backup";
    /// The journal is gone.
    JOURNAL_GONE = "AH0211", 4, "the journal is missing", "recover it from the running daemon before that stops (see `anthill explain AH0211`); if no daemon is running, restore a backup with `anthill restore FILE`, or move the data directory away";
    /// A file is not a complete, undamaged backup.
    BACKUP_INVALID = "AH0212", 2, "invalid backup file", "use a complete file that `anthill backup FILE` wrote; no data was changed";
    /// A backup or restore would overwrite its target without `--replace`.
    REPLACE_REQUIRED = "AH0213", 2, "the target already exists", "use another path, or pass `--replace`";
    /// Garbage collection cannot read the current sizes of jobs.
    QUOTAS_UNCHECKED = "AH0214", 4, "cannot check the disk quotas", "check the disk and retry; `anthill explain AH0214` shows how to rebuild `views.db`";
    /// An unknown model or provider.
    MODEL_UNKNOWN = "AH0301", 5, "unknown model or provider", "use one of the names in the message, or add it to the configuration";
    /// A provider's key is missing.
    KEY_MISSING = "AH0302", 5, "a provider's API key is missing", "export that variable in the shell that starts anthill";
    /// A provider rejected the API key.
    KEY_REFUSED = "AH0303", 5, "the provider rejected the API key", "check the key";
    /// The model's price is not known.
    PRICE_UNKNOWN = "AH0304", 5, "no price is known for the model", "add it under [models.prices], import a table with `anthill prices import`, or run the job again with `--budget usd=none`";
    /// A provider is unavailable.
    MODEL_UNAVAILABLE = "AH0305", 5, "the provider is unavailable", "try again later with `anthill job resume JOB`";
    /// A provider's response is malformed.
    MODEL_MALFORMED = "AH0306", 5, "malformed response from the provider", "check the provider's base URL";
    /// A provider rejected the request.
    MODEL_REFUSED = "AH0307", 5, "the provider rejected the request", "see the provider's response in the message";
    /// A provider rejected the account.
    ACCOUNT_REFUSED = "AH0308", 5, "the provider rejected the account", "resolve the reported problem with the provider, then `anthill job resume JOB`";
    /// A provider does not have the model.
    MODEL_MISSING = "AH0309", 5, "the provider does not have the model", "check the model's name with the provider";
    /// A prompt is too long for the model.
    PROMPT_TOO_LONG = "AH0310", 5, "the prompt is too long for the model", "use a model with a larger context window, or lower `work.chunk_bytes`";
    /// A content filter blocked the request.
    MODEL_FILTERED = "AH0311", 5, "the provider's content filter blocked the request", "exclude the document, or use another model";
    /// A response was truncated at its token limit.
    ANSWER_CUT = "AH0312", 5, "the response was truncated at the token limit", "raise `work.answer_tokens_max` in the job file";
    /// A model refused to answer.
    ANSWER_REFUSED = "AH0313", 5, "the model refused to answer", "exclude the document, or use another model";
    /// No such job.
    JOB_NOT_FOUND = "AH0401", 6, "no such job", "list the jobs with `anthill job list`";
    /// No such artifact.
    ARTIFACT_NOT_FOUND = "AH0402", 6, "no such artifact", "list them with `anthill artifact list JOB`";
    /// The job has already ended.
    JOB_ENDED = "AH0403", 6, "the job has already ended", "start a new one with `anthill run`";
    /// An id prefix matches more than one id.
    ID_AMBIGUOUS = "AH0404", 6, "ambiguous ID prefix", "use a longer prefix";
    /// No such code.
    CODE_UNKNOWN = "AH0405", 6, "no such code", "list them with `anthill explain`";
    /// No such task.
    TASK_NOT_FOUND = "AH0406", 6, "no such task", "list them with `anthill job show JOB`";
    /// No such step.
    STEP_NOT_FOUND = "AH0407", 6, "no such step", "choose another task from `anthill job show JOB`";
    /// No such approval or effect.
    CALL_NOT_FOUND = "AH0408", 6, "no such approval or effect", "list them with `anthill approval list` or `anthill effect list`";
    /// No such conversation.
    CONVERSATION_NOT_FOUND = "AH0409", 6, "no such conversation", "check the key and the tenant, or start it with a message that has `settings`";
    /// A conversation has rejected a message.
    CONVERSATION_CLOSED = "AH0410", 1, "the conversation does not accept the message", "send it again when the cause has passed";
    /// A chat's turn has paused, and there is no terminal on which to prompt the user.
    TURN_PAUSED = "AH0411", 3, "the conversation's turn is paused", "continue the chat in a terminal with its `--key`, to approve or stop the turn and read its reply";
    /// No such actor.
    ACTOR_NOT_FOUND = "AH0412", 6, "no such running actor", "list the actors and their ids with `anthill tree --ids`";
    /// The demo could not run.
    DEMO_FAILED = "AH0413", 1, "the demo could not run", "run `anthill doctor`; to start from the original project, run `anthill demo NEW_FOLDER`";
    /// The job failed.
    JOB_FAILED = "AH0501", 1, "the job failed", "see why with `anthill job show JOB`";
    /// The budget is used up; the result is partial.
    JOB_PARTIAL = "AH0502", 3, "the budget is exhausted; the result is partial", "raise the budget, then `anthill job resume JOB --budget DIMENSION=LIMIT`";
    /// The job was cancelled.
    JOB_CANCELLED = "AH0503", 1, "the job was cancelled", "start a new one with `anthill run`";
    /// Some documents could not be read; the result is partial.
    JOB_UNREAD = "AH0504", 3, "some documents could not be read; the result is partial", "fix the reported problem, then retry only those documents with `anthill job resume JOB`";
    /// A role did not complete its task in a trial run.
    ROLE_FAILED = "AH0505", 1, "the role did not complete its task", "read the transcript above, fix the role or its program, and try again";
    /// A bundle's evals failed.
    EVAL_FAILED = "AH0506", 1, "evals failed", "fix the reported failures; `anthill role try BUNDLE ROLE` runs a single role";
    /// A program cannot be started, or a secret is missing.
    JOB_HINDERED = "AH0507", 4, "a program cannot be started, or a secret is missing", "fix the reported problem, then `anthill job resume JOB`";
    /// The job is waiting for a person's answer.
    JOB_ASKS = "AH0509", 3, "the job is waiting for a person to answer", "see the question with `anthill job show JOB`, and answer it with `anthill job answer JOB TASK TEXT`";
    /// The job waits for approval.
    JOB_NEEDS_APPROVAL = "AH0510", 3, "the job is waiting for approval", "see the calls with `anthill approval list`, then `anthill approval approve ID` or `anthill approval deny ID`";
    /// A write of the job is in doubt.
    JOB_IN_DOUBT = "AH0511", 3, "a write may or may not have taken effect", "see it with `anthill effect list --state in_doubt`, check the other system, then `anthill effect resolve ID`";
    /// Some writes were not undone.
    COMPENSATION_INCOMPLETE = "AH0512", 1, "some writes were not undone", "see them with `anthill effect list --job JOB`";
    /// Tests of a policy have failed.
    POLICY_TEST_FAILED = "AH0513", 1, "policy tests failed", "fix the rules or the tests; `anthill policy explain` shows how a call is decided";
    /// The writer failed; the result is partial.
    JOB_UNWRITTEN = "AH0514", 3, "the writer failed; the result lists the verified findings", "use the result as it is, or retry only the writer with `anthill job resume JOB`";
    /// A job's patch was denied, or conflicts with the input directory.
    PATCH_NOT_APPLIED = "AH0515", 1, "the patch was not applied", "apply the patch file of the result with `git apply`; add `--reject` if it conflicts";
    /// With `--strict`, a job has succeeded although an item or a tool call has failed.
    JOB_HAS_FAILURES = "AH0516", 1, "the job has failed items or tool calls", "fix what the summary names, then redo a task with `anthill job invalidate JOB TASK --because TEXT`";
    /// Rows of a table have failed.
    ROWS_FAILED = "AH0517", 3, "rows have failed; the result is partial", "retry them with `anthill job resume JOB`, optionally with `--model`; after an edit, run the job again";
    /// The knowledge actor is unavailable.
    KNOWLEDGE_AWAY = "AH0601", 70, "the knowledge service is unavailable", "try again; the log has the cause";
    /// The knowledge store cannot be written.
    KNOWLEDGE_NOT_KEPT = "AH0602", 4, "cannot write to the knowledge store", "check the disk that holds the data directory";
    /// The knowledge store is damaged.
    KNOWLEDGE_DAMAGED = "AH0603", 4, "the knowledge store is damaged", "restore a backup with `anthill restore FILE`, or import a snapshot with `anthill knowledge import FILE`";
    /// A signal was rejected.
    SIGNAL_REFUSED = "AH0604", 2, "the signal was rejected", "fix the reported problem";
    /// No such signal.
    SIGNAL_NOT_FOUND = "AH0605", 6, "no such signal", "list them with `anthill knowledge list`";
    /// The file is not a valid knowledge snapshot.
    SNAPSHOT_INVALID = "AH0606", 2, "invalid knowledge snapshot", "export it again with `anthill knowledge export FILE`";
    /// A person's verdict was rejected.
    VERDICT_REFUSED = "AH0607", 2, "the verdict was rejected", "change the task or the answer, as the message says";
    /// No such receipt.
    RECEIPT_NOT_FOUND = "AH0608", 6, "no such receipt", "use the receipt that recall returned, with an API key of the same tenant";
    /// The outcome cannot be recorded, because the node that issued its receipt is unavailable.
    ISSUER_AWAY = "AH0609", 4, "the node that issued the receipt is unavailable", "try again later; `anthill node list` shows the node's state";
    /// Authentication failed.
    CALLER_UNKNOWN = "AH0701", 7, "authentication failed", "set ANTHILL_KEY to a valid API key, such as the one in `admin.key` in the daemon's data directory; to create another, run `anthill key create NAME` on the daemon's machine without `--server`";
    /// The API key lacks the required permission.
    CALLER_REFUSED = "AH0702", 7, "permission denied", "use an API key with the required role and tenant; an admin can create one with `anthill key create NAME`";
    /// The daemon cannot be reached.
    SERVER_AWAY = "AH0703", 7, "cannot reach the daemon", "check that `anthill serve` is running and that the address in `--server` is correct";
    /// The daemon is temporarily not accepting requests.
    SERVER_BUSY = "AH0704", 7, "the daemon is temporarily unavailable", "try again in a few seconds";
    /// The request is invalid.
    REQUEST_INVALID = "AH0705", 2, "invalid request", "fix the reported problem; /v1/openapi.json describes every request";
    /// The daemon's response is not understood.
    ANSWER_UNKNOWN = "AH0706", 7, "unexpected response from the daemon", "use the same version of anthill on both sides";
    /// An idempotency key was used for another request.
    SUBMISSION_DIFFERS = "AH0707", 2, "the idempotency key was used for a different request", "use a new key for a new request";
    /// No such key.
    KEY_NOT_FOUND = "AH0708", 6, "no such key", "list them with `anthill key list`";
    /// No such upload.
    UPLOAD_NOT_FOUND = "AH0709", 6, "no such upload", "upload the documents again and use the returned ID";
    /// No such hold.
    HOLD_NOT_FOUND = "AH0710", 6, "no such hold", "list the holds with `anthill pause`";
    /// A limit of the tenant is reached.
    TENANT_LIMIT = "AH0711", 7, "tenant limit reached", "wait for one of the tenant's jobs to end, or ask the operator to raise the limit";
    /// The task is not waiting for this answer.
    QUESTION_CLOSED = "AH0712", 6, "the task is not waiting for this answer", "see the question and any earlier answer with `anthill job show JOB`";
    /// No such bundle, or no such version of it.
    BUNDLE_NOT_FOUND = "AH0713", 6, "no such bundle or bundle version", "list them with `anthill bundle list`";
    /// A tenant's jobs have reached their disk quota.
    TENANT_FULL = "AH0714", 7, "the tenant's jobs use too much disk space", "ask the operator to run `anthill gc`, shorten `keep` or raise `jobs_bytes_max`";
    /// The call is not waiting for this answer.
    CALL_CLOSED = "AH0715", 6, "the call is not waiting for this answer", "see its state with `anthill approval show ID` or `anthill effect show ID`";
    /// The daemon's certificate is not trusted.
    SERVER_UNTRUSTED = "AH0720", 7, "the daemon's certificate is not trusted", "set SSL_CERT_FILE to the certificate of its CA, and use a host name listed in the certificate";
    /// A worker's lease has ended.
    LEASE_ENDED = "AH0721", 7, "the task's lease has ended", "stop working on the task and lease another; `anthill job why JOB` shows what became of it";
    /// A call from an SDK worker or the model endpoint would exceed a budget.
    BUDGET_SPENT = "AH0722", 3, "a budget does not cover the call", "lower the call's output limit, or have the budget raised; `anthill explain AH0722` says how";
    /// A rollout is not in a state that allows the request.
    ROLLOUT_STATE = "AH0723", 6, "the bundle's rollout does not allow this", "see its state with `anthill bundle rollout status`";
    /// This node belongs to no fleet.
    FLEET_NONE = "AH0801", 6, "this node is not in a fleet", "create one with `anthill node ca init`, or join one with `anthill node join ADDRESS TOKEN`";
    /// A node cannot join.
    JOIN_REFUSED = "AH0802", 7, "the node cannot join the fleet", "fix the reported problem; `anthill node join-token` creates a new token on the fleet's CA node";
    /// No such node.
    NODE_NOT_FOUND = "AH0803", 6, "no such node", "list them with `anthill node list`";
    /// The fleet's credential files are invalid.
    FLEET_INVALID = "AH0804", 4, "invalid fleet credentials in the data directory", "fix the reported problem, or restore a backup with `anthill restore FILE`; keep the `fleet` directory, which may hold the only copy of a key";
    /// No fleet node responds at an address.
    FLEET_AWAY = "AH0805", 7, "no fleet node responds at this address", "check the address, and that `anthill serve` is running there";
    /// The database is unavailable.
    DATABASE_UNAVAILABLE = "AH0810", 7, "the database is unavailable", "check the PostgreSQL server; nodes continue by themselves when it is back";
    /// Cannot use the database.
    DATABASE_UNUSABLE = "AH0811", 4, "cannot use the database", "fix the reported problem; `anthill explain AH0811` lists the requirements";
    /// The job is moving to another node.
    OWNER_CHANGED = "AH0812", 7, "the job is moving to another node", "try again in a few seconds";
    /// No node can run the job.
    NO_NODE = "AH0813", 7, "no node can run the job", "configure the missing folder, bundle, provider or secret on a node, or start such a node";
    /// A command needs a standalone data directory, but this one belongs to a cluster.
    NODE_DIRECTORY = "AH0814", 4, "the data directory belongs to a cluster", "start its node with `anthill serve --store URL`, or reach a running node with `--server`";
    /// The cluster's upgrade is not finalized, so older nodes may still be running.
    UPGRADE_OPEN = "AH0815", 7, "the cluster's upgrade is not finalized", "upgrade every node, then run `anthill node finalize`";
    /// A job that is to be erased is still needed.
    ERASURE_BLOCKED = "AH0816", 7, "the data cannot be erased yet", "do what the message asks for, then repeat the erasure";
}

/// Looks up a code by id, ignoring case.
pub fn find(id: &str) -> Option<&'static Code> {
    ALL.iter().copied().find(|code| code.id.eq_ignore_ascii_case(id))
}

#[cfg(test)]
mod tests;
