//! The dashboard model used by the table, and its conversion to Grafana's JSON.
//!
//! Panels differ only in title, unit and expressions, so editing their JSON by hand would let them drift apart.
//! Grafana's own builders are not used, because even changing a title would then need another language's toolchain.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A page of panels.
pub(super) struct Dashboard {
    /// The name of its file; behind `anthill-` its address in Grafana.
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// The question that it answers.
    pub(super) about: &'static str,
    /// Each with its title.
    pub(super) rows: Vec<(&'static str, Vec<Panel>)>,
}

/// Some series in one picture.
pub(super) struct Panel {
    pub(super) title: &'static str,
    kind: Kind,
    unit: Unit,
    /// What is shown, and what to do about it.
    about: &'static str,
    limit: Option<Limit>,
    pub(super) series: Vec<Series>,
}

/// One expression of a panel.
pub(super) struct Series {
    /// As Grafana has it, with its variables.
    expression: String,
    /// Names each sample by its labels: `{{provider}}`.
    legend: String,
    /// Whether the scripted workload moves it above 0; any value does otherwise.
    pub(super) is_moved: bool,
}

/// How a panel shows its series.
#[derive(Clone, Copy)]
enum Kind {
    /// Each by its current value.
    Figures,
    /// Each over time.
    Lines,
}

/// What a value counts.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Bytes,
    BytesPerSecond,
    Count,
    /// A share of a whole that may have grown or shrunk by it.
    Difference,
    Dollars,
    PerMinute,
    PerSecond,
    Seconds,
    /// A share of a whole: 1 is all of it.
    Share,
}

/// Which values are bad.
#[derive(Clone, Copy)]
enum Limit {
    From(f64),
    Below(f64),
}

/// What can be chosen on top of a dashboard.
struct Variable {
    /// Also the label whose values it has.
    name: &'static str,
    title: &'static str,
    /// Has a series for each value.
    metric: &'static str,
    /// Tells more of one value.
    dashboard: &'static str,
}

const VARIABLES: [Variable; 3] = [
    Variable {
        name: "instance",
        title: "Node",
        // Unlike a daemon's own series, it also lists nodes that are down.
        metric: "up{job=\"anthill\"}",
        dashboard: "node",
    },
    Variable {
        name: "tenant",
        title: "Tenant",
        metric: "anthill_supervisors_job_runs_total",
        dashboard: "tenant",
    },
    Variable {
        name: "provider",
        title: "Provider",
        metric: "anthill_models_requests_total",
        dashboard: "providers",
    },
];

/// What a variable is where all its values are chosen: a sample without the label has none of them.
const ALL_VALUES: &str = ".+";

/// Columns of Grafana's grid.
const COLUMNS: u32 = 24;

impl Dashboard {
    /// As a file for Grafana.
    pub(super) fn json(&self) -> Value {
        let source = json!({
            "name": "datasource",
            "label": "Prometheus",
            "type": "datasource",
            "query": "prometheus",
        });
        let asked = VARIABLES.iter().filter(|variable| self.has(variable));
        let variables: Value = std::iter::once(source).chain(asked.map(Variable::json)).collect();
        let others = json!({
            "type": "dashboards",
            "title": "Anthill",
            "tooltip": "",
            "icon": "external link",
            "tags": ["anthill"],
            "asDropdown": false,
            "targetBlank": false,
            "includeVars": true,
            "keepTime": true,
        });
        json!({
            "uid": format!("anthill-{}", self.name),
            "title": format!("Anthill: {}", self.title),
            "description": self.about,
            "tags": ["anthill"],
            "schemaVersion": 39,
            "graphTooltip": 1,
            "refresh": "30s",
            "time": {"from": "now-6h", "to": "now"},
            "links": [others],
            "templating": {"list": variables},
            "panels": self.placed(),
        })
    }

    /// The panels of all rows.
    pub(super) fn panels(&self) -> impl Iterator<Item = &Panel> {
        self.rows.iter().flat_map(|(_, panels)| panels)
    }

    /// Whether an expression asks for the variable.
    fn has(&self, variable: &Variable) -> bool {
        let asked = format!("${}\"", variable.name);
        let mut series = self.panels().flat_map(|panel| &panel.series);
        series.any(|series| series.expression.contains(&asked))
    }

    /// The rows with their panels, from left to right and from top to bottom.
    fn placed(&self) -> Vec<Value> {
        let mut placed = Vec::new();
        let mut top = 0;
        for (title, panels) in &self.rows {
            placed.push(json!({
                "id": placed.len() + 1,
                "type": "row",
                "title": title,
                "collapsed": false,
                "panels": [],
                "gridPos": {"x": 0, "y": top, "w": COLUMNS, "h": 1},
            }));
            top += 1;
            let mut left = 0;
            let mut height = 0;
            for panel in panels {
                let (w, h) = panel.kind.size();
                if left + w > COLUMNS || h != height {
                    left = 0;
                    top += height;
                    height = h;
                }
                let mut json = panel.json(self.name);
                json["id"] = json!(placed.len() + 1);
                json["gridPos"] = json!({"x": left, "y": top, "w": w, "h": h});
                placed.push(json);
                left += w;
            }
            top += height;
        }
        placed
    }
}

impl Panel {
    /// One that shows the last value of each series.
    pub(super) fn figures(title: &'static str, unit: Unit) -> Self {
        Self {
            title,
            kind: Kind::Figures,
            unit,
            about: "",
            limit: matches!(unit, Unit::Difference).then_some(Limit::Below(0.0)),
            series: Vec::new(),
        }
    }

    /// One that shows each series over time.
    pub(super) fn lines(title: &'static str, unit: Unit) -> Self {
        Self {
            kind: Kind::Lines,
            ..Self::figures(title, unit)
        }
    }

    /// Says what is shown, and what to do about it.
    pub(super) fn about(mut self, about: &'static str) -> Self {
        self.about = about;
        self
    }

    /// Values of this much or more are bad.
    pub(super) fn bad_from(mut self, limit: f64) -> Self {
        self.limit = Some(Limit::From(limit));
        self
    }

    /// Values below this are bad.
    pub(super) fn bad_below(mut self, limit: f64) -> Self {
        self.limit = Some(Limit::Below(limit));
        self
    }

    /// Adds a series. In the braces of its expression a label alone is compared with the variable of its name:
    /// `{tenant}` is `{tenant=~"$tenant"}`.
    pub(super) fn shows(mut self, legend: &str, expression: &str) -> Self {
        self.series.push(Series {
            expression: with_variables(expression),
            legend: legend.to_owned(),
            is_moved: false,
        });
        self
    }

    /// Adds the sum of a metric by these labels.
    pub(super) fn sum(self, labels: &[&str], metric: &str) -> Self {
        self.shows(&legend(labels), &format!("sum{} ({metric})", by(labels)))
    }

    /// Adds the greatest value of a metric by these labels.
    pub(super) fn max(self, labels: &[&str], metric: &str) -> Self {
        self.shows(&legend(labels), &format!("max{} ({metric})", by(labels)))
    }

    /// Adds how fast a counter grows, by these labels.
    pub(super) fn rate(self, labels: &[&str], counter: &str) -> Self {
        let seconds = if matches!(self.unit, Unit::PerMinute) {
            "60 * "
        } else {
            ""
        };
        let sum = format!("sum{} (rate({counter}[$__rate_interval]))", by(labels));
        self.shows(&legend(labels), &format!("{seconds}{sum}"))
    }

    /// Adds how much a counter has grown within an hour, by these labels.
    pub(super) fn hourly(self, labels: &[&str], counter: &str) -> Self {
        self.sum(labels, &format!("increase({counter}[1h])"))
    }

    /// Adds what 95 of 100 values of a histogram do not exceed, by these labels.
    pub(super) fn p95(self, labels: &[&str], histogram: &str) -> Self {
        let buckets = histogram.replace('{', "_bucket{");
        let by = by(&[labels, &["le"]].concat());
        let rate = format!("sum{by} (rate({buckets}[$__rate_interval]))");
        self.shows(&legend(labels), &format!("histogram_quantile(0.95, {rate})"))
    }

    /// Names the last series, behind its labels.
    pub(super) fn named(mut self, name: &str) -> Self {
        let series = self.series.last_mut().expect("a series comes before its name");
        let legend = format!("{} {name}", series.legend);
        legend.trim_start().clone_into(&mut series.legend);
        self
    }

    /// The scripted workload moves the last series above 0.
    pub(super) fn moves(mut self) -> Self {
        let series = self.series.last_mut().expect("a series comes before its demand");
        series.is_moved = true;
        self
    }

    /// As a part of the dashboard of this name.
    fn json(&self, dashboard: &str) -> Value {
        let targets = self.series.iter().zip('A'..);
        let targets = targets.map(|(series, id)| series.json(id, self.kind));
        let is_told_elsewhere = |variable: &&Variable| {
            let told = legend(&[variable.name]);
            variable.dashboard != dashboard && self.series.iter().any(|series| series.legend.contains(&told))
        };
        let links = VARIABLES.iter().filter(is_told_elsewhere).map(Variable::link);
        let mut values = json!({
            "unit": self.unit.id(),
            "thresholds": {"mode": "absolute", "steps": steps(self.limit)},
            "links": links.collect::<Value>(),
        });
        if !matches!(self.unit, Unit::Difference) {
            values["min"] = json!(0);
        }
        // Counts over a time are estimates, and not whole.
        if matches!(self.unit, Unit::Count) {
            values["decimals"] = json!(0);
        }
        let options = match self.kind {
            Kind::Figures => {
                values["color"] = json!({"mode": "thresholds"});
                json!({"reduceOptions": {"calcs": ["lastNotNull"]}})
            }
            Kind::Lines => {
                let style = if self.limit.is_some() { "dashed" } else { "off" };
                values["custom"] = json!({"fillOpacity": 10, "thresholdsStyle": {"mode": style}});
                if matches!(self.unit, Unit::Difference) {
                    values["color"] = json!({"mode": "thresholds"});
                    values["custom"]["gradientMode"] = json!("scheme");
                }
                let legend = json!({
                    "displayMode": "table",
                    "placement": "bottom",
                    "showLegend": true,
                    "calcs": ["last", "max"],
                    "sortBy": "Max",
                    "sortDesc": true,
                });
                json!({"legend": legend, "tooltip": {"mode": "multi", "sort": "desc"}})
            }
        };
        json!({
            "type": self.kind.id(),
            "title": self.title,
            "description": self.about,
            "datasource": source(),
            "targets": targets.collect::<Value>(),
            "fieldConfig": {"defaults": values, "overrides": self.overrides()},
            "options": options,
        })
    }

    /// Hides series that are 0 throughout from the legend, except where 0 is a bad value.
    fn overrides(&self) -> Value {
        if matches!(self.kind, Kind::Figures) || matches!(self.limit, Some(Limit::Below(_))) {
            return json!([]);
        }
        json!([{
            "matcher": {"id": "byValue", "options": {"reducer": "allIsZero", "op": "gte", "value": 0}},
            "properties": [{"id": "custom.hideFrom", "value": {"legend": true, "tooltip": true, "viz": false}}],
        }])
    }
}

impl Series {
    /// The expression as Prometheus gets it where all values of its variables are chosen.
    pub(super) fn filled(&self) -> String {
        let expression = self.expression.replace("$__rate_interval", "1m");
        VARIABLES.iter().fold(expression, |expression, variable| {
            expression.replace(&format!("${}\"", variable.name), &format!("{ALL_VALUES}\""))
        })
    }

    /// What the legend says of a sample with these labels.
    pub(super) fn name(&self, labels: &BTreeMap<String, String>) -> String {
        labels.iter().fold(self.legend.clone(), |name, (label, value)| {
            name.replace(&legend(&[label.as_str()]), value)
        })
    }

    /// As a part of a panel.
    fn json(&self, id: char, kind: Kind) -> Value {
        // With a range query, a figure would keep showing the last value of a series that has ended.
        let instant = matches!(kind, Kind::Figures);
        json!({"refId": id, "expr": self.expression, "legendFormat": self.legend, "instant": instant, "range": !instant})
    }
}

impl Kind {
    /// Grafana's name for it.
    const fn id(self) -> &'static str {
        match self {
            Self::Figures => "stat",
            Self::Lines => "timeseries",
        }
    }

    /// Width and height on the grid.
    const fn size(self) -> (u32, u32) {
        match self {
            Self::Figures => (6, 4),
            Self::Lines => (8, 8),
        }
    }
}

impl Unit {
    /// Grafana's name for it.
    const fn id(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::BytesPerSecond => "binBps",
            Self::Count => "short",
            Self::Difference | Self::Share => "percentunit",
            Self::Dollars => "currencyUSD",
            Self::PerMinute => "cpm",
            Self::PerSecond => "cps",
            Self::Seconds => "s",
        }
    }
}

impl Variable {
    /// As a list to choose from.
    fn json(&self) -> Value {
        let values = format!("label_values({}, {})", self.metric, self.name);
        json!({
            "name": self.name,
            "label": self.title,
            "type": "query",
            "datasource": source(),
            "query": {"query": values, "refId": self.name},
            "refresh": 2,
            "sort": 1,
            "multi": true,
            "includeAll": true,
            "allValue": ALL_VALUES,
            "current": {"text": ["All"], "value": ["$__all"]},
        })
    }

    /// The way from a sample to the dashboard that tells more of it.
    fn link(&self) -> Value {
        let value = format!("${{__field.labels.{}}}", self.name);
        let page = format!("/d/anthill-{}?var-{}={value}", self.dashboard, self.name);
        json!({
            "title": format!("{}: {value}", self.title),
            "url": format!("{page}&${{datasource:queryparam}}&${{__url_time_range}}"),
        })
    }
}

/// Expressions that give a sample for each value of a variable.
pub(super) fn choices() -> [String; 3] {
    VARIABLES.map(|Variable { name, metric, .. }| {
        format!("count by ({name}) ({metric}) unless on ({name}) vector(0)")
    })
}

/// The Prometheus that is chosen on top of the dashboard.
fn source() -> Value {
    json!({"type": "prometheus", "uid": "${datasource}"})
}

/// The colours of values.
fn steps(limit: Option<Limit>) -> Value {
    let (first, bound) = match limit {
        None => ("text", None),
        Some(Limit::From(bound)) => ("green", Some((bound, "red"))),
        Some(Limit::Below(bound)) => ("red", Some((bound, "green"))),
    };
    let further = bound.map(|(value, color)| json!({"value": value, "color": color}));
    let first = json!({"value": null, "color": first});
    std::iter::once(first).chain(further).collect()
}

/// What groups the samples of an expression by labels.
fn by(labels: &[&str]) -> String {
    if labels.is_empty() {
        return String::new();
    }
    format!(" by ({})", labels.join(", "))
}

/// Names a sample by its labels.
fn legend(labels: &[&str]) -> String {
    let labels: Vec<String> = labels.iter().map(|label| format!("{{{{{label}}}}}")).collect();
    labels.join(" ")
}

/// An expression with each label that stands alone in braces compared with the variable of its name.
fn with_variables(expression: &str) -> String {
    let mut parts = expression.split('{');
    let before = parts.next().unwrap_or_default().to_owned();
    let compared = |label: &str| {
        if label.contains('=') {
            return label.to_owned();
        }
        format!("{label}=~\"${label}\"")
    };
    let selectors = parts.map(|part| {
        let (labels, behind) = part.split_once('}').expect("a selector ends");
        let labels: Vec<String> = labels.split(',').map(compared).collect();
        format!("{{{}}}{behind}", labels.join(","))
    });
    std::iter::once(before).chain(selectors).collect()
}
