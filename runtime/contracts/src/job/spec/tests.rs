//! Tests of the knowledge and routing settings of a job spec.

use super::*;

fn read(json: &str) -> Result<KnowledgeSpec, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

#[test]
fn knowledge_defaults_to_on_and_tenant_wide() {
    let silent = read("{}").expect("nothing is said");
    assert!(silent.used);
    assert_eq!(silent.share, Visibility::Tenant);
    let private = read(r#"{"use": false, "share": "private"}"#).expect("both are said");
    assert!(!private.used);
    assert_eq!(private.share, Visibility::Private);
}

#[test]
fn every_visibility_round_trips_as_a_string() {
    for (word, share) in [
        ("private", Visibility::Private),
        ("tenant", Visibility::Tenant),
        ("group:12", Visibility::Group(12)),
        ("public", Visibility::Public),
    ] {
        let spec = read(&format!(r#"{{"share": "{word}"}}"#)).expect("a known reach");
        assert_eq!(spec.share, share);
        let written = serde_json::to_value(&spec).expect("it is JSON");
        assert_eq!(written["share"], word);
    }
}

#[test]
fn invalid_visibility_and_unknown_keys_are_rejected() {
    for json in [
        r#"{"share": "everybody"}"#,
        r#"{"share": "group:"}"#,
        r#"{"share": "group:-1"}"#,
        r#"{"used": true}"#,
        r#"{"share": "tenant", "shares": "public"}"#,
    ] {
        assert!(read(json).is_err(), "{json}");
    }
    let error = read(r#"{"share": "everybody"}"#).expect_err("no reach");
    assert!(error.contains("private, tenant, group:N or public"), "{error}");
}

fn routed(model: &str, models: &[&str]) -> JobSpec {
    let json =
        serde_json::json!({"name": "t", "goal": "why?", "model": model, "routing": {"models": models}});
    serde_json::from_value(json).expect("a spec")
}

#[test]
fn routing_is_off_by_default() {
    let spec: JobSpec =
        serde_json::from_str(r#"{"name": "t", "goal": "why?", "model": "a/b"}"#).expect("a spec");
    assert!(!spec.routing.is_on());
    assert_eq!(spec.default_model(None).to_string(), "a/b");
    assert_eq!(spec.routing.quality_min, Quality(800));
}

#[test]
fn default_model_is_the_jobs_or_the_first_listed() {
    assert_eq!(
        routed("x/large", &["x/small", "x/large"])
            .default_model(None)
            .name(),
        "large"
    );
    assert_eq!(
        routed("y/other", &["x/small", "x/large"])
            .default_model(None)
            .name(),
        "small"
    );
}

#[test]
fn role_models_take_precedence_over_job_models() {
    let role = RoleSpec {
        models: ["z/small", "z/large"]
            .map(|name| name.parse().expect("a name"))
            .into(),
        ..RoleSpec::default()
    };
    let mut spec = routed("x/large", &["x/small", "x/large"]);
    let names = |spec: &JobSpec| {
        let usual = spec.default_model(Some(&role)).to_string();
        (usual, spec.models_of(Some(&role)).len())
    };
    assert_eq!(names(&spec), ("z/small".to_owned(), 2));
    spec.routing.job_model_only = true;
    assert_eq!(names(&spec), ("x/large".to_owned(), 0));
}

#[test]
fn quality_is_a_fraction_stored_in_thousandths() {
    let spec: RoutingSpec =
        serde_json::from_str(r#"{"models": ["a/b"], "quality_min": 0.725}"#).expect("routing");
    assert_eq!(spec.quality_min, Quality(725));
    let written = serde_json::to_value(&spec).expect("it is JSON");
    assert_eq!(written["quality_min"], 0.725);
    let packed = rmp_serde::to_vec(&spec).expect("it is packed");
    assert_eq!(
        rmp_serde::from_slice::<RoutingSpec>(&packed).expect("it decodes"),
        spec
    );
    for json in [
        r#"{"quality_min": 1.2}"#,
        r#"{"quality_min": -0.1}"#,
        r#"{"model": ["a/b"]}"#,
    ] {
        assert!(serde_json::from_str::<RoutingSpec>(json).is_err(), "{json}");
    }
}

/// In a journal fields have no names: one that is left out would move those behind it.
#[test]
fn traceparent_round_trips_with_or_without_a_submitter() {
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
        .parse()
        .ok();
    for submitter in [None, Some("key ci".to_owned())] {
        let spec = JobSpec {
            submitter,
            trace,
            ..routed("a/b", &[])
        };
        let packed = rmp_serde::to_vec(&spec).expect("it is packed");
        assert_eq!(
            rmp_serde::from_slice::<JobSpec>(&packed).expect("it decodes"),
            spec
        );
    }
}
