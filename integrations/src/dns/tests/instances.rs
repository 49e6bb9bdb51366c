//! Tests of detailed instances, tags, Consul's names and the preference.

use coterie_common::{Health, ServiceInstance};
use hickory_server::proto::rr::RecordType::CNAME;

use super::*;
use crate::dns::services::ServiceNames;
use crate::dns::zones::ServiceName;

/// The addresses of the members. The first one answers the queries.
const MEMBERS: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];

struct Cluster {
    responder: Responder,
    catalog: watch::Sender<Option<Arc<Catalog>>>,
    known: watch::Sender<KnownMembers>,
}

fn zoned(index: usize, zone: &str) -> Arc<Member> {
    let mut member = Member::clone(&member(MEMBERS[index], ["one", "db.eu", "one"][index]));
    member.id.incarnation = Incarnation(index as u64 + 1);
    member.tags.insert("zone".to_owned(), zone.to_owned());
    Arc::new(member)
}

fn web(id: &str, port: u16) -> ServiceInstance {
    ServiceInstance::new("web", port).with_id(id)
}

impl Cluster {
    /// Returns three members without services. The first two are in zone `a`, and the third is in `b`.
    fn new(domain: &str, preference: Option<&str>) -> Self {
        let preference = preference.map(|text| text.parse().unwrap());
        let settings = Settings { datacenter: "dc1".to_owned(), preference, ..Settings::for_domain(domain) };
        let responder = Responder::with_settings(settings);
        let (catalog, known) =
            (watch::Sender::new(Some(Arc::default())), watch::Sender::<KnownMembers>::default());
        let view = View::new(Epoch(3), [zoned(0, "a"), zoned(1, "a"), zoned(2, "b")]);
        known.send_modify(|known| known.reset(view, Arc::default()));
        let own_address = Box::new(|| Some(id(MEMBERS[0]).address));
        responder.follow(
            catalog.subscribe(),
            known.subscribe(),
            watch::Sender::default().subscribe(),
            own_address,
        );
        Cluster { responder, catalog, known }
    }

    fn edit(&self, index: usize, change: impl FnOnce(&mut Catalog, MemberId)) {
        self.catalog
            .send_modify(|catalog| change(Arc::make_mut(catalog.as_mut().unwrap()), zoned(index, "").id));
    }

    fn register<const N: usize>(&self, index: usize, instances: [ServiceInstance; N]) {
        self.edit(index, |catalog, member| catalog.set_instances(member, instances.into()));
    }

    fn advertise(&self, index: usize, is_healthy: bool) {
        self.edit(index, |catalog, member| catalog.set(member, Some(advertisement("web", 80, is_healthy))));
    }

    fn move_to_zone(&self, index: usize, zone: &str) {
        self.known.send_modify(|known| {
            let epoch = Epoch(known.view().epoch.0 + 1);
            let event =
                Event::Updated(Arc::new(Member { updated: epoch, ..Member::clone(&zoned(index, zone)) }));
            known.apply(epoch, &[Change { epoch, event }], Arc::default());
        });
    }

    /// Asserts the answer for each of the space-separated `names`.
    #[track_caller]
    fn assert(&self, names: &str, kind: RecordType, code: ResponseCode, records: &str) {
        for name in names.split(' ') {
            assert_eq!(ask(&self.responder, name, kind), (code, records.to_owned()), "{name} {kind}");
        }
    }
}

#[test]
fn every_available_instance_has_its_address_and_weight() {
    let cluster = Cluster::new("coterie", None);
    cluster.register(
        0,
        [
            web("own", 80).with_weight(5),
            web("second", 81).with_health(Health::Degraded),
            web("other", 82).with_address("10.0.0.9"),
            web("named", 83).with_address("db.example."),
            web("portless", 0).with_address("10.0.0.8"),
            web("six", 0).with_address("fd00::7"),
            web("sick", 84).with_address("10.0.0.7").with_health(Health::Unhealthy),
        ],
    );
    cluster.register(1, [web("same", 82).with_address("10.0.0.9").with_weight(65_535)]);
    cluster.assert("web.service.coterie", A, NoError, "10.0.0.1, 10.0.0.8, 10.0.0.9");
    cluster.assert("web.service.coterie", AAAA, NoError, "fd00::7");
    let records = "1 1 81 10-0-0-1.addr.coterie., 1 1 83 db.example., 1 5 80 10-0-0-1.addr.coterie., \
                   1 65535 82 10-0-0-9.addr.coterie.";
    for _ in 0..8 {
        cluster.assert("web.service.coterie", SRV, NoError, records);
        let (response, _) =
            exchange(&cluster.responder, &query("web.service.coterie", SRV, None), Transport::Udp);
        assert_eq!(response.additionals.len(), 2);
    }
    cluster.register(0, [web("portless", 0)]);
    cluster.register(1, []);
    cluster.assert("web.service.coterie", A, NoError, "10.0.0.1");
    cluster.assert("web.service.coterie", SRV, NoError, "");
}

#[test]
fn host_name_is_one_alias_that_is_followed_once() {
    let cluster = Cluster::new("coterie", None);
    cluster.register(0, [web("a", 80).with_address("a.example"), web("b", 80).with_address("b.example")]);
    let answers: BTreeSet<_> =
        (0..8).map(|_| ask(&cluster.responder, "web.service.coterie", AAAA).1).collect();
    assert_eq!(Vec::from_iter(answers), ["a.example.", "b.example."]);

    cluster.register(0, [web("a", 80).with_address("db.eu.member.coterie")]);
    let (response, _) = exchange(&cluster.responder, &query("web.service.coterie", A, None), Transport::Udp);
    assert_eq!(
        Vec::from_iter(response.answers.iter().map(ToString::to_string)),
        ["web.service.coterie. 0 IN CNAME db.eu.member.coterie.", "db.eu.member.coterie. 0 IN A 10.0.0.2"]
    );
    cluster.assert("web.service.coterie", CNAME, NoError, "db.eu.member.coterie.");
    cluster.register(0, [web("a", 80).with_address("web.service.coterie")]);
    cluster.assert("web.service.coterie", A, NoError, "web.service.coterie.");
}

#[test]
fn tag_selects_instances_and_follows_the_member() {
    let cluster = Cluster::new("coterie", None);
    let sick = web("b", 81).with_tag("old").with_tag("v0.9").with_health(Health::Unhealthy);
    cluster.register(0, [web("a", 80).with_tag("Canary").with_tag("canary").with_tag("v1.2"), sick]);
    cluster.advertise(1, true);
    let names = "CANARY.web.service.coterie v1.2.web.available.coterie _web._canary.service.coterie";
    cluster.assert(names, SRV, NoError, "1 1 80 10-0-0-1.addr.coterie.");
    let parents =
        "2.web.service.coterie 2.web.available.coterie 9.web.service.coterie _canary.service.coterie";
    cluster.assert(&format!("old.web.service.coterie {parents}"), A, NoError, "");
    let missing = "old.web.available.coterie 9.web.available.coterie v1.web.service.coterie new.web.service.coterie \
                   canary.db.service.coterie _web._udp.service.coterie a._web._canary.service.coterie";
    cluster.assert(missing, A, NXDomain, "");

    // hickory's parser of names rejects an equals sign.
    let by_zone = |zone: &str| {
        let mut message = query("coterie", A, None);
        let name = format!("zone={zone}.web.service.coterie");
        message.queries[0].name = Name::from_labels(name.split('.').map(str::as_bytes)).unwrap();
        let (response, _) = exchange(&cluster.responder, &message, Transport::Udp);
        Vec::from_iter(response.answers.iter().map(|record| record.data.to_string())).join(" ")
    };
    assert_eq!([by_zone("a"), by_zone("c")], ["10.0.0.2", ""]);
    cluster.move_to_zone(1, "c");
    assert_eq!([by_zone("a"), by_zone("c")], ["", "10.0.0.2"]);
}

#[test]
fn consul_names_exist_only_under_its_domain() {
    let [consul, coterie] = ["consul", "coterie"].map(|domain| Cluster::new(domain, None));
    for cluster in [&consul, &coterie] {
        let sick = ServiceInstance::new("db", 5_432).with_health(Health::Unhealthy);
        cluster.register(0, [web("a", 80).with_tag("v2"), sick]);
    }
    for name in [
        "web.service.DC1",
        "v2.web.service.dc1",
        "_web._v2.service.dc1",
        "_web._tcp",
        "_web._v2.dc1",
        "One.node",
        "one.node.dc1",
        "0a000001.addr",
        "0A000001.addr.dc1",
    ] {
        consul.assert(&format!("{name}.consul"), A, NoError, "10.0.0.1");
        coterie.assert(&format!("{name}.coterie"), A, NXDomain, "");
    }
    consul.assert("web.service.consul web.available.consul 10-0-0-1.addr.consul", A, NoError, "10.0.0.1");
    consul.assert("db.eu.node.consul", A, NoError, "10.0.0.2");
    consul.assert("peer-10-0-0-3-1.node.consul", A, NoError, "10.0.0.3");
    let parents = "dc1.consul node.consul eu.node.dc1.consul service.dc1.consul addr.dc1.consul _tcp.consul";
    consul.assert(parents, A, NoError, "");
    consul.assert("dc1.consul", SOA, NoError, "");
    consul.assert("one.node.consul", SRV, NoError, "");
    let missing =
        "db.service.consul web.service.dc2.consul two.node.consul web.query.consul a000001.addr.consul";
    consul.assert(missing, A, NXDomain, "");
    coterie.assert("db.service.coterie", A, NoError, "");
}

#[test]
fn preference_follows_the_own_tag_and_falls_back_to_all() {
    let cluster = Cluster::new("coterie", Some("zone"));
    let assert = |records| cluster.assert("web.service.coterie", A, NoError, records);
    cluster.advertise(1, true);
    cluster.register(2, [web("a", 81).with_tag("canary")]);
    assert("10.0.0.2");
    cluster.assert("web.service.coterie", SRV, NoError, "1 1 80 10-0-0-2.addr.coterie.");
    cluster.assert("canary.web.service.coterie", A, NoError, "10.0.0.3");
    cluster.advertise(1, false);
    assert("10.0.0.3");
    cluster.advertise(1, true);
    cluster.move_to_zone(0, "b");
    assert("10.0.0.3");
    cluster.move_to_zone(2, "c");
    assert("10.0.0.2, 10.0.0.3");
    cluster.register(0, [web("portless", 0)]);
    assert("10.0.0.1");
    cluster.assert(
        "web.service.coterie",
        SRV,
        NoError,
        "1 1 80 10-0-0-2.addr.coterie., 1 1 81 10-0-0-3.addr.coterie.",
    );

    cluster.register(0, [web("six", 80).with_address("fd00::7")]);
    assert("10.0.0.2, 10.0.0.3");
    cluster.register(0, [web("named", 80).with_address("near.example")]);
    assert("near.example.");

    for (preference, records) in [("zone=b", "10.0.0.3"), ("rack", "10.0.0.2, 10.0.0.3")] {
        let cluster = Cluster::new("coterie", Some(preference));
        cluster.advertise(1, true);
        cluster.advertise(2, true);
        cluster.assert("web.service.coterie", A, NoError, records);
    }
}

#[test]
fn index_of_a_service_survives_unrelated_changes() {
    let cluster = Cluster::new("coterie", None);
    let mut names = ServiceNames::default();
    let mut records = |tag: Option<&str>| {
        let known = cluster.known.borrow();
        names.catch_up(cluster.catalog.borrow().clone().unwrap(), &known, Some(("zone", "a")));
        let name = ServiceName { service: "web", tag: tag.map(str::to_owned), needs_available: false };
        names.get(&name, known.view()).unwrap()
    };
    cluster.register(0, [web("a", 80).with_tag("v2")]);
    let before = [records(None), records(Some("v2"))];
    cluster.register(1, [ServiceInstance::new("db", 5_432)]);
    cluster.move_to_zone(1, "c");
    assert!(Arc::ptr_eq(&before[0], &records(None)) && Arc::ptr_eq(&before[1], &records(Some("v2"))));
    cluster.advertise(2, true);
    assert!(!Arc::ptr_eq(&before[0], &records(None)));
}

#[test]
fn name_with_dots_is_found_unless_a_tag_has_that_meaning() {
    let cluster = Cluster::new("coterie", None);
    cluster.register(
        0,
        [ServiceInstance::new("go.micro.web", 80).with_tag("v1"), ServiceInstance::new("a_b", 80)],
    );
    let names = "go.micro.web.service.coterie V1.Go.Micro.Web.service.coterie a_b.service.coterie";
    cluster.assert(names, A, NoError, "10.0.0.1");
    cluster.assert("micro.web.service.coterie web.service.coterie", A, NoError, "");
    cluster.assert("v2.go.micro.web.service.coterie x.micro.web.service.coterie", A, NXDomain, "");
    cluster.register(1, [web("web", 80).with_tag("go.micro")]);
    cluster.assert("go.micro.web.service.coterie", A, NoError, "10.0.0.2");
}
