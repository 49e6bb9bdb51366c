//! The names, addresses and allowances of programs.

use coterie_common::net::platform::raise_descriptor_limit;
use coterie_local_cluster::directory::seed_list_path;
use serde_json::json;

use super::{ELECTION, form, group, lead};
use crate::common::candidate::Candidate;
use crate::common::http::{get, http_request, json};
use crate::common::{run, wait_until};

#[test]
fn lookups_commands_and_the_history_show_the_program() {
    let (cluster, [peer, other]) = form(&[], &[]);
    let address = format!("{}:8080", cluster.address(1).ip());
    let _held =
        [ELECTION.to_owned(), group(1)].map(|it| lead(peer, &format!("{it}&program=api&address=:8080")));
    let _waiting = Candidate::start(other, ELECTION);
    let program = json!({"name": "api", "address": address});
    for (path, pointer, expected) in [
        ("/v1/elections/jobs", "/leader/program", &program),
        ("/v1/elections", "/elections/0/leader/program", &program),
        ("/v1/shard-groups/jobs", "/candidates/0/program", &program),
        ("/v1/shard-groups/jobs/owners", "/owners/0/owner/program", &program),
        ("/v1/elections/jobs/waiting", "/candidates/0/program", &json!({"name": "client", "address": null})),
    ] {
        wait_until(path, || json(other, path).pointer(pointer) == Some(expected));
    }
    let config = seed_list_path(cluster.path());
    let fields = format!("program=api program_address={address}");
    for (args, expected) in [
        (&["elections"][..], fields.clone()),
        (
            &["elections", "jobs", "--waiting"],
            format!("\njobs waiting={} program=client", cluster.address(2)),
        ),
        (&["shards", "jobs"], fields),
        (&["explain", "--since", "1h"], format!("(program api at {address})")),
    ] {
        let output = run(&[args, &["--config", config.to_str().unwrap()]].concat());
        let output = String::from_utf8(output.stdout).unwrap();
        assert!(output.contains(&expected), "{args:?}: {output}");
    }
}

#[test]
fn host_serves_64_programs_with_16_elections_each() {
    raise_descriptor_limit();
    let (_cluster, [peer, other]) = form(&[], &[]);
    let start = |n: usize| {
        Candidate::start(peer, &format!("/v1/elections/e{n}/candidates?ttl=60s&program=p{}", n / 16))
    };
    let candidates: Vec<Candidate> = (0..64 * 16).map(start).collect();
    candidates.iter().for_each(|it| drop(it.expect("leading")));
    wait_until("all leaders", || {
        json(other, "/v1/elections")["elections"].as_array().unwrap().len() == 64 * 16
    });
}

#[test]
fn greedy_program_crowds_no_other_out_and_its_refused_work_is_an_outage() {
    let (_cluster, [peer]) = form(&[], &[]);
    let target =
        |name: &str, program: &str| format!("/v1/elections/{name}/candidates?ttl=60s&program={program}");
    let _held: Vec<_> =
        (0..32).map(|n| Candidate::start(peer, &target(&format!("e{n}"), "greedy"))).collect();
    let outage = "election extra has no leader, because a limit refuses its candidates";
    wait_until("the outage", || {
        let (status, _, body) =
            http_request(peer, &format!("POST {} HTTP/1.1", target("extra", "greedy")), "");
        assert!(status == 503 && body.contains("this program already has the maximum of 32"), "{body}");
        get(peer, "/v1/problems").2.contains(outage)
    });
    let _other = lead(peer, &target("extra", "modest"));
    wait_until("the end of the outage", || !get(peer, "/v1/problems").2.contains(outage));
}
