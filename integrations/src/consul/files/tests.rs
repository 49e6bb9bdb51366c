//! Tests of the forms in which people write definitions, and of the place of each error.

use super::*;
use crate::registrations::definition::{Declarations, Definition};

fn parse(files: &[(&str, &str)]) -> Result<Parsed, String> {
    let file = |(name, text): &(&str, &str)| DefinitionFile {
        path: name.into(),
        is_hcl: name.ends_with(".hcl"),
        text: (*text).to_owned(),
    };
    parse_files(&Vec::from_iter(files.iter().map(file)), true)
}

fn declarations(name: &str, text: &str) -> Declarations {
    parse(&[(name, text)]).unwrap_or_else(|error| panic!("{error}\n{text}")).declarations
}

fn definitions(name: &str, text: &str) -> Vec<(String, Definition)> {
    declarations(name, text).into_iter().map(|(id, it)| (id.as_str().to_owned(), it.definition)).collect()
}

#[test]
fn every_layout_gives_the_same_definition() {
    let json = r#"{"service": {"name": "Web", "port": 80, "tags": ["a", "b"], "meta": {"x.y": "${z} %{w}"},
        "tagged_addresses": {"wan": {"address": "10.0.0.1", "port": 81}},
        "check": {"id": "up", "http": "http://a/#b", "interval": "1s", "header": {"X-A": ["\"1\""]}}}}"#;
    let expected = definitions("a.json", json);
    let (id, web) = &expected[0];
    assert_eq!((id.as_str(), web.port, web.checks[0].id.as_str()), ("Web", 80, "up"));
    assert_eq!((web.metadata["x.y"].as_str(), web.checks[0].headers["X-A"].as_str()), ("${z} %{w}", "\"1\""));
    let blocks = r#"
        # The shop's front end
        service {
          name = "Web" // as Prometheus knows it
          port = 80
          tags = [
            "a", /* and */ "b",
          ]
          meta {
            "x.y" = "${z} %{w}"
          }
          tagged_addresses "wan" {
            address = "10.0.0.1"
            port = 81
          }
          check {
            id = "up"
            http = "http://a/#b"
            interval = "1s"
            header { X-A = ["\"1\""] }
          }
        }"#;
    let values = r#"services = [{ name = "Web", port = 80, tags = ["a", "b"], meta = { x.y = "${z} %{w}" },
        tagged_addresses { wan { address = "10.0.0.1" port = 81 } }
        checks = [{ id = "up" http = "http://a/#b" interval = "1s" header = { "X-A" = ["\"1\""] } }], }]"#;
    let with_commas = blocks.replace("= 80", "= 80,").replace("service {", "\"service\"\n{");
    for text in [blocks, values, &with_commas, &blocks.replace('\n', "\r\n").replace("  ", "\t")] {
        assert_eq!(definitions("a.hcl", text), expected, "{text}");
    }
    assert_eq!(
        definitions(
            "a.json",
            &format!("// note\r\n{}", json.replace("}}}}", "},},},}").replace("80", "80.0"))
        ),
        expected
    );
}

#[test]
fn checks_outside_a_service_belong_to_it_or_to_the_node() {
    let checks = "checks { id = \"a\" service_id = \"web\" ttl = \"1s\" }\n\
        checks { name = \"disk\" interval = \"5s\" args = [\"sh\", \"-c\", <<EOF\n  test ${X:-1}\nEOF\n] }";
    let web = r#"{"datacenter": "dc1", "service": {"name": "web", "check": {"ttl": "2s"}}}"#;
    let Parsed { declarations, notices, .. } = parse(&[("a.hcl", checks), ("b.json", web)]).unwrap();
    let ids = |id: RegistrationId| {
        Vec::from_iter(declarations[&id].definition.checks.iter().map(|it| it.id.as_str()))
    };
    assert_eq!((ids("web".into()), ids(RegistrationId::Node)), (vec!["service:web", "a"], vec!["disk"]));
    assert_eq!(
        declarations[&RegistrationId::Node].definition.checks[0].script,
        ["sh", "-c", "  test ${X:-1}\n"]
    );
    assert_eq!(
        notices,
        [
            "b.json: ignored the settings of Consul's agent: datacenter",
            "b.json: datacenter has no effect: requests and names must use that of --consul-datacenter"
        ]
    );
}

#[test]
fn error_names_the_file_the_line_and_the_cause() {
    let service = |lines: &str| format!("/* a\nb */\nservice {{\n name = \"web\"\n{lines}\n}}\n");
    for (lines, expected) in [
        ("port = \"80\"", "a.hcl:5: field Port: invalid type"),
        ("\nprot = 80", "a.hcl:6: the field \"prot\" is unknown"),
        ("port = eighty", "a.hcl:5: expected a literal value"),
        ("port 80\nid = \"a\"", "a.hcl:5: invalid HCL: expected `=` or `{`"),
        ("tags = [\"a\" \"b\"]", "a.hcl:5: invalid HCL: expected `,` or `]`"),
        (r#"id = "C:\dir""#, "a.hcl:5: invalid HCL: unknown escape"),
        ("id = <<A\nb", "a.hcl:5: invalid HCL: the marker"),
        ("/* note", "a.hcl:5: invalid HCL: this comment is not closed"),
        ("}}", "a.hcl:5: invalid HCL: expected a key before `}`"),
        ("}\ndns_config { only_passing = 1", "a.hcl:6: only_passing must be"),
        ("port = = 80", "a.hcl:5: invalid HCL"),
        ("address = \"a", "a.hcl:5: invalid HCL: the closing quote is missing"),
        ("check {", "a.hcl:3: invalid HCL: this bracket is not closed"),
        ("check { ttl = \"1s\" }\ncheck {\nttl = \"soon\" }", "a.hcl:7: field TTL: invalid duration"),
        ("check {\nhttp = \"ftp://a\"\ninterval = \"1s\" }", "a.hcl:5: check \"service:web\": "),
        ("check { tcp = \"a:1\" }", "a.hcl:5: a check needs either ttl, or interval"),
        ("connect { sidecar_service {} }", "a.hcl:5: field Connect: Coterie has no service mesh"),
        ("}\nservice { name = \"web\"", "a.hcl:6: a.hcl:3 also defines the instance \"web\""),
        ("}\nservice {\nname = \"a b\"", "a.hcl:7: invalid service name"),
        ("}\nservce {", "a.hcl:6: unknown key \"servce\""),
        (
            "}\ncheck { id = \"a\" ttl = \"1s\" service_id = \"db\"",
            "a.hcl:6: no file defines the instance \"db\"",
        ),
    ] {
        let error = parse(&[("a.hcl", &service(lines))]).unwrap_err();
        assert!(error.starts_with(expected), "{lines}: {error}");
    }
    for (text, expected) in [
        ("{\"service\": {\n\"name\": \"web\"\n\"port\": 80}}", "a.json:2: invalid JSON: Expected comma"),
        ("{\"service\": {\"name\": \"a\",\n\"name\": \"b\"}}", "a.json:2: \"name\" is given twice"),
        ("{\"service\": {\"name\": \"a\",\n\"port\": 70000}}", "a.json:2: field Port"),
        ("\n[]", "a.json:2: expected an object"),
        (&format!("{}{}", "[".repeat(100), "]".repeat(100)), "a.json:1: the value has more than 64 levels"),
    ] {
        let error = parse(&[("a.json", text)]).unwrap_err();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}

#[test]
fn script_needs_the_option() {
    let text = "check {\nid = \"a\"\nargs = [\"true\"]\ninterval = \"1s\" }".to_owned();
    let error =
        parse_files(&[DefinitionFile { path: "a.hcl".into(), is_hcl: true, text }], false).unwrap_err();
    assert_eq!(error, "a.hcl:3: field Args: a script check needs --enable-script-checks");
}

#[test]
fn limits_of_a_member_name_the_first_definition_beyond_them() {
    let many = |count: usize, line: fn(usize) -> String| String::from_iter((0..count).map(line));
    let service = |number| format!("service {{ name = \"s{number}\" }}\n");
    let check = |number| format!("check {{ id = \"c{number}\" ttl = \"1s\" }}\n");
    assert_eq!(declarations("a.hcl", &(many(128, service) + &many(512, check))).len(), 129);
    for (text, expected) in
        [(many(129, service), "a.hcl:129: a member can"), (many(513, check), "a.hcl:513: a peer can")]
    {
        let error = parse(&[("a.hcl", &text)]).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn forms_of_the_first_hcl_equal_their_plain_json() {
    for (hcl, json) in [
        (r#"tags = ["a"] tags = ["b"]"#, r#""tags": ["a", "b"]"#),
        (
            r#"checks { ttl = "1s" } checks = [{ ttl = "2s" }] checks = [{ ttl = "3s" }]"#,
            r#""checks": [{"ttl": "1s"}, {"ttl": "2s"}, {"ttl": "3s"}]"#,
        ),
        (r#"meta = [{ a = "1" }, { "*": "2" }] weights = []"#, r#""meta": {"a": "1", "*": "2"}"#),
        ("weights = [{ warning = 2 }]", r#""weights": {"passing": 1, "warning": 2}"#),
        (r#"port = 0x50 meta { a = "\x41\101\u00e9\t\\" }"#, r#""port": 80, "meta": {"a": "AAé\t\\"}"#),
        ("meta { a = <<-E\n  b\n\n   c\n  E\n}", r#""meta": {"a": "b\n\n c\n"}"#),
    ] {
        let json = format!(r#"{{"services": [{{"name": "a", {json}}}, {{"name": "b"}}]}}"#);
        let hcl = format!("services = {{ name = \"a\" {hcl} }} services = {{ name = \"b\" }}");
        for text in [&hcl, &json] {
            assert_eq!(definitions("a.hcl", text), definitions("a.json", &json), "{text}");
        }
    }
}

#[test]
fn depth_of_hcl_is_limited_in_every_form() {
    for (start, open, middle, close) in
        [("ui = ", "[", "", "]"), ("", "ui {", "", "}"), ("", "ui ", "{}", "")]
    {
        let parse =
            |depth| parse(&[("a.hcl", &[start, &open.repeat(depth), middle, &close.repeat(depth)].concat())]);
        assert!(parse(64).is_ok(), "{open}");
        for depth in [65, 100_000] {
            assert_eq!(parse(depth).unwrap_err(), "a.hcl:1: the value has more than 64 levels");
        }
    }
}

#[test]
fn settings_of_an_agent_and_empty_files_are_notices() {
    let dns = "retry_max_wan = 3 dns_config { only_passing = true service_ttl { \"*\" = \"5s\" } }";
    let Parsed { notices, only_passing, .. } = parse(&[("a.hcl", dns), ("b.json", " \n")]).unwrap();
    assert!(only_passing);
    assert_eq!(
        notices,
        [
            "a.hcl: ignored the settings of Consul's agent: retry_max_wan, dns_config.service_ttl",
            "a.hcl: dns_config.service_ttl has no effect: the TTL of the records is fixed",
            "b.json: the file is empty; delete it, or write a definition",
        ]
    );
    assert!(
        !parse(&[("a.hcl", dns), ("b.json", r#"{"dns_config": [{"only_passing": false}]}"#)])
            .unwrap()
            .only_passing
    );
}

#[test]
fn only_two_ttl_checks_with_swapped_ids_cause_a_notice() {
    for (single, count) in
        [(r#"ttl = "1s""#, 1), (r#"ttl = "1s" id = "a""#, 0), (r#"tcp = ":1" interval = "1s""#, 0)]
    {
        let text = format!(r#"service {{ name = "web" check {{ {single} }} checks {{ ttl = "2s" }} }}"#);
        assert_eq!(parse(&[("a.hcl", &text)]).unwrap().notices.len(), count, "{text}");
    }
}

#[test]
fn duration_without_a_unit_is_rejected() {
    for form in [r#"service { name = "web", check { FIELDS } }"#, r#"check { name = "disk", FIELDS }"#] {
        let with = |fields| parse(&[("a.hcl", &form.replace("FIELDS", fields))]);
        for fields in [
            "\nttl = 30",
            "\nTTL = 30000000000",
            "tcp = \":1\"\ninterval = 0.5",
            "tcp = \":1\", interval = \"1s\"\ntimeout = 1",
            "ttl = \"1s\"\nderegister_critical_service_after = 90",
        ] {
            let error = with(fields).err().unwrap();
            assert!(error.starts_with("a.hcl:2: ") && error.contains("has no unit; write one"), "{error}");
        }
        assert!(with(r#"tcp = ":1", interval = "30s", ttl = 0"#).is_ok());
    }
}
