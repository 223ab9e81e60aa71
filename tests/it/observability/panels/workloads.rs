//! The dashboard of each kind of work, by tenant.

use super::dashboard::Unit::{Count, Dollars, Seconds, Share};
use super::dashboard::{Dashboard, Panel};

pub(super) fn dashboard() -> Dashboard {
    Dashboard {
        name: "workloads",
        title: "Workloads",
        about: "Supervision, teams, tables, conversations, the model endpoint and learning, by tenant.",
        rows: vec![
            ("Supervision, teams and tables", tasks()),
            ("Conversations", conversations()),
            ("Model endpoint", endpoint()),
            ("Learning", learning()),
        ],
    }
}

fn tasks() -> Vec<Panel> {
    vec![
        Panel::lines("Restarted agents per hour", Count)
            .about("`anthill tree` and `anthill job show JOB` give the cause of the last restart.")
            .hourly(
                &["tenant", "kind"],
                r#"anthill_supervisors_tasks_total{tenant,event="restarted"}"#,
            )
            .moves(),
        Panel::lines("Subtasks per hour", Count)
            .about("Tasks that agents have delegated. A failed one need not fail its job.")
            .hourly(
                &["tenant", "event"],
                r#"anthill_supervisors_tasks_total{tenant,kind="subtask"}"#,
            )
            .moves(),
        Panel::lines("Rows per hour", Count)
            .about("Rows of tables, including reused ones. `anthill job rows JOB` prints a table.")
            .hourly(
                &["tenant", "event"],
                r#"anthill_supervisors_tasks_total{tenant,kind="row"}"#,
            )
            .moves(),
    ]
}

fn conversations() -> Vec<Panel> {
    vec![
        Panel::lines("Messages per hour", Count)
            .about("Accepted messages, and how their turns ended. A growing gap means unanswered messages.")
            .hourly(
                &["tenant", "outcome"],
                "anthill_supervisors_messages_total{tenant}",
            )
            .moves(),
        Panel::lines("Turn duration (p95)", Seconds)
            .about("Time until a turn ends or pauses, without the wait for earlier turns.")
            .p95(
                &["tenant"],
                r#"anthill_supervisors_response_seconds{tenant,kind="turn"}"#,
            )
            .moves(),
    ]
}

fn endpoint() -> Vec<Panel> {
    vec![
        Panel::lines("Endpoint calls per hour", Count)
            .about("They do not count as jobs. The node dashboard also has the requests that were rejected.")
            .hourly(
                &["tenant", "outcome"],
                "anthill_supervisors_endpoint_calls_total{tenant}",
            )
            .moves(),
        Panel::lines("Endpoint call duration (p95)", Seconds)
            .about("Time until the response is complete. If it rises, check the providers first.")
            .p95(
                &["tenant"],
                r#"anthill_supervisors_response_seconds{tenant,kind="endpoint"}"#,
            )
            .moves(),
        Panel::lines("Endpoint cost per hour", Dollars)
            .about("Part of the tenant's cost per hour, but not of its cost per success.")
            .hourly(&["tenant"], "anthill_supervisors_endpoint_dollars_total{tenant}")
            .moves(),
    ]
}

fn learning() -> Vec<Panel> {
    vec![
        Panel::lines("Pass rate", Share)
            .about("Tasks with knowledge, and the control group. `anthill knowledge stats` has the gain with its interval.")
            .shows(
                "{{tenant}} {{arm}}",
                "sum by (tenant, arm) (increase(anthill_supervisors_scored_tasks_total{tenant,outcome=\"passed\"}[1h])) \
                 / (sum by (tenant, arm) (increase(anthill_supervisors_scored_tasks_total{tenant}[1h])) > 0)",
            )
            .moves(),
        Panel::lines("Scored tasks per hour", Count)
            .about("Tasks that a check has scored. Without them, nothing is learned from a job's own work.")
            .hourly(&["tenant", "arm"], "anthill_supervisors_scored_tasks_total{tenant}")
            .moves(),
    ]
}
