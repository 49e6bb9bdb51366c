use super::*;

fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn detail(result: Result<(), Rejection>) -> String {
    result.unwrap_err().detail
}

#[test]
fn names_match_exactly_or_by_prefix() {
    let scope = Scope { services: vec!["web".into(), "a-*".into()], ..Scope::default() };
    for name in ["web", "a-", "a-api"] {
        assert_eq!(scope.check_service(name), Ok(()), "{name}");
    }
    for name in ["web2", "we", "a", "ba-x"] {
        let expected = format!("the token does not allow service {name}; it allows web, a-*");
        assert_eq!(detail(scope.check_service(name)), expected);
    }
    assert_eq!(
        detail(scope.check_election("web")),
        "the token does not allow election web; it allows no election"
    );
    assert!(scope.check_shard_group("web").is_err());
}

#[test]
fn tags_are_fixed_allowed_or_refused() {
    let scope = Scope {
        fixed_tags: tags(&[("team", "a")]),
        allowed_tags: vec![("name".into(), "a-*".into()), ("t*".into(), "*".into())],
        ..Scope::default()
    };
    let check = |pairs| scope.check_tags(&scope.with_fixed_tags(&tags(pairs)));
    assert_eq!(check(&[("name", "a-1"), ("tier", "")]), Ok(()));
    let fixed = "the token fixes the tag team=a, so it cannot be changed or removed";
    assert_eq!(detail(check(&[("team", "b")])), fixed, "an allowed pattern does not open a fixed tag");
    assert_eq!(detail(scope.check_tags(&Tags::new())), fixed);
    let refused = detail(check(&[("name", "b-1")]));
    assert!(refused.starts_with("the token does not allow the tag name=b-1; it allows name="), "{refused}");
    assert!(!detail(check(&[("role", "\n\u{1b}")])).contains(char::is_control));
    assert!(detail(check(&[("role", &"é".repeat(8_000))])).len() < 1_000);
}

#[test]
fn instance_is_at_the_members_address_or_at_a_listed_one() {
    let addresses = ["10.1.0.0/16", "10.2.0.1", "DB.example.", "*.a.example"].map(String::from).into();
    let scope = Scope { services: vec!["*".into()], addresses, ..Scope::default() };
    assert_eq!(scope.check(), Ok(()));
    let check = |scope: &Scope, address: &str| {
        scope.check_instance([10, 0, 0, 7].into(), &ServiceInstance::new("web", 80).with_address(address))
    };
    for address in ["10.0.0.7", "10.1.9.9", "10.2.0.1", "db.example", "x.y.A.example."] {
        assert_eq!(check(&scope, address), Ok(()), "{address}");
    }
    for address in ["10.0.0.8", "10.2.0.2", "::ffff:10.1.0.1", "a.example", "xa.example", "10.1.0.1.example"]
    {
        assert!(detail(check(&scope, address)).contains(address), "{address}");
    }
    assert_eq!(check(&Scope { addresses: vec!["*".to_owned()], ..scope }, "any.example"), Ok(()));
}

#[test]
fn entries_that_match_nothing_are_invalid() {
    for pattern in ["", "Web", "a*b", "*a", "a**", "-*"] {
        let error = Scope { services: vec![pattern.into()], ..Scope::default() }.check().unwrap_err();
        assert!(error.starts_with("no service can match"), "{pattern}: {error}");
    }
    for rule in ["", "10.0.0.0/33", "a*", "*.10.0.0.1", "10.1.*", "db:80"] {
        assert!(Scope { addresses: vec![rule.to_owned()], ..Scope::default() }.check().is_err(), "{rule}");
    }
}

#[test]
fn default_quotas_leave_seven_eighths_of_the_cluster() {
    for quota in Quota::ALL {
        assert!(8 * quota.default_limit() <= quota.cluster_limit(), "{quota:?}");
    }
}

#[test]
fn tagged_addresses_follow_the_rules_for_addresses() {
    let scope =
        Scope { services: vec!["a_*".into()], addresses: vec!["*.a.example".to_owned()], ..Scope::default() };
    assert_eq!(scope.check(), Ok(()));
    for (address, is_allowed) in [
        ("grpc://10.0.0.1:9000", true),
        ("db.a.example", true),
        ("grpc://10.0.0.2:9000", false),
        ("http://10.0.0.1:80@b.example/", false),
        (r"http://b.example\.a.example/", false),
    ] {
        let tagged = TaggedAddress { address: address.to_owned(), port: 1 };
        let fields =
            crate::ConsulFields { tagged_addresses: [("x".to_owned(), tagged)].into(), ..Default::default() };
        let mut instance = ServiceInstance::new("a_web", 80);
        instance.consul = Some(fields.into());
        assert_eq!(scope.check_instance([10, 0, 0, 1].into(), &instance).is_ok(), is_allowed, "{address}");
    }
}
