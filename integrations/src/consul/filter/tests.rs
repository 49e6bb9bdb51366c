//! Tests of filters on one entry of `health/service`.

use coterie_common::base::limits::{
    CONSUL_FILTER_BYTES_MAX, CONSUL_FILTER_DEPTH_MAX, CONSUL_FILTER_PATTERNS_MAX,
};
use serde_json::json;

use super::Filter;
use super::fields::INSTANCE;

fn selects(text: &str) -> Result<bool, String> {
    let entry = json!({
        "Node": {"Node": "one", "Meta": {}},
        "Service": {"Service": "web", "Port": 80, "Tags": ["blue", "a b"], "Meta": {"env": "prod", "a.b": "é\""}},
        "Checks": [{"Status": "passing"}, {"Status": "warning"}],
    });
    Filter::parse(text, &INSTANCE).map(|filter| filter.selects(&entry))
}

#[test]
fn each_operator_selects_and_its_negation_does_not() {
    for (holds, fails) in [
        ("Service.Port==80", "Service.Port != 80"),
        ("Service.Service == web", "Service.Service == `Web`"),
        (r#""a b" in Service.Tags"#, "blue not in Service.Tags"),
        ("Service.Tags contains blue", "Service.Tags contains blu"),
        ("Service.Tags not contains red", "Service.Tags is empty"),
        ("env in Service.Meta", "prod in Service.Meta"),
        ("ro in Service.Meta.env", "Service.Meta.env not matches `^p.*d$`"),
        (r#"Service.Meta["a.b"] == "é\"""#, r#"Service.Meta["a.b"] is empty"#),
        (r#"Service.Meta.missing != "x""#, r#"Service.Meta.missing == """#),
        (r#"Service.Kind == """#, "Service.Connect.Native == true"),
        ("Node.Meta is empty", "Service.TaggedAddresses is not empty"),
        ("Checks.Status != passing and Checks.Status == passing", "not Checks.Status == warning"),
        (
            "Service.Port == 80 or Service.Port == 1 and Node.Node == two",
            "not Node.Node == one and Service.Port == 1",
        ),
        (" ", "(Service.Port == 80 or Service.Port == 1) and Node.Node == two"),
    ] {
        assert_eq!((selects(holds), selects(fails)), (Ok(true), Ok(false)), "{holds} / {fails}");
    }
}

#[test]
fn error_names_the_mistake() {
    for (text, cause) in [
        ("Service.Tag contains a", "the field \"Tag\" is unknown; use one of ID, Service"),
        ("Service.Port.X == 1", "has no field \"X\""),
        ("Service.Port == http", "needs a whole number"),
        ("Service.Tags == blue", "does not have that operator"),
        ("Service.Port > 1", "expected ==, !=,"),
        ("Service.Port == 1 AND Node.Node == a", "expected `and`, `or` or the end before \"AND"),
        ("(Service.Port == 1", "expected `)` at the end"),
        ("Node.Node == \"a", "a closed text"),
        ("Node.Node matches `(`", "invalid regular expression"),
        ("Node.Node matches `(a{999}){999}`", "invalid regular expression"),
    ] {
        let error = selects(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn limits_are_exact() {
    type Build = fn(usize) -> String;
    let cases: [(usize, Build); 3] = [
        (CONSUL_FILTER_BYTES_MAX, |bytes| format!("{:bytes$}", "Node.Node == one")),
        (CONSUL_FILTER_DEPTH_MAX, |depth| {
            format!("{}Node.Node == one{}", "(".repeat(depth), ")".repeat(depth))
        }),
        (CONSUL_FILTER_PATTERNS_MAX, |count| vec!["Node.Node matches o"; count].join(" and ")),
    ];
    for (limit, filter) in cases {
        assert_eq!(selects(&filter(limit)), Ok(true));
        assert!(selects(&filter(limit + 1)).unwrap_err().contains(&limit.to_string()));
    }
}

#[test]
fn filter_is_refused_only_if_no_merged_check_can_match() {
    for text in [
        "Checks.CheckID == ready",
        "Checks.Name matches Ready",
        "Checks.Type == ttl and Service.Port == 80",
        "Checks.Notes is not empty or http in Checks.Type",
    ] {
        assert!(selects(text).unwrap_err().contains("cannot match"), "{text}");
        assert_eq!(selects(&format!("{text} or Service.Port == 80")), Ok(true));
    }
    for text in [
        "Checks.CheckID == `service:web`",
        "Checks.CheckID != ready",
        "not Checks.Type == ttl",
        "web in Checks.CheckID",
        "Maintenance in Checks.Name",
    ] {
        assert!(selects(text).is_ok(), "{text}");
    }
    assert!(Filter::parse("CheckID == ready", &super::fields::OWN_CHECK).is_ok());
}

#[test]
fn filter_for_an_own_check_selects_its_instance_or_fails() {
    let select = |text: &str, ids: &[&str]| {
        let entry = |id| json!({"Checks": [{"CheckID": "serfHealth"}, {"CheckID": format!("service:{id}")}]});
        let filter = Filter::parse(text, &INSTANCE).unwrap();
        filter
            .check_patterns(&ids.iter().copied())
            .map(|()| ids.iter().map(entry).filter(|it| filter.selects(it)).count())
    };
    for (text, count) in [
        ("Checks.CheckID == `service:web:2`", 1),
        ("Checks.CheckID == `service:web:x`", 0),
        ("Checks.CheckID matches `^service:web:[0-9]+$`", 1),
        ("`service:web:` in Checks.CheckID", 1),
        ("Checks.CheckID matches `^service:db`", 0),
        ("canary in Checks.CheckID", 1),
        ("Checks.CheckID not matches ready", 2),
        ("canary in Checks.CheckID and Service.Port == 1", 0),
    ] {
        assert_eq!(select(text, &["web", "canary"]), Ok(count), "{text}");
    }
    for text in ["Checks.CheckID matches ready", "ready in Checks.CheckID and Checks.Status != critical"] {
        assert!(select(text, &["web"]).unwrap_err().contains("matches no CheckID"), "{text}");
        assert_eq!(select(text, &[]), Ok(0), "the service has no instance");
    }
}
