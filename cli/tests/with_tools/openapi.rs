//! Checks the served OpenAPI document with two independent tools.

use crate::common::http::{cluster, http_address, json, member_count};
use crate::common::wait_until;
use crate::tool;

#[test]
fn openapi_document_is_valid() {
    let cluster = cluster(1, 0);
    let file = cluster.path().join("openapi.json");
    std::fs::write(&file, json(http_address(&cluster, 0), "/openapi.json").to_string()).unwrap();
    let output = tool("openapi-spec-validator").arg(&file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// schemathesis checks the responses to valid and invalid requests against the served document.
#[test]
fn responses_match_openapi_document() {
    let cluster = cluster(1, 2);
    let options = tempfile::NamedTempFile::new().unwrap();
    // Shorten the long poll, which could otherwise wait for a minute. A candidate's stream ends with its `ttl`.
    let parameters = "[parameters]\n\"query.wait\" = \"10ms\"\n\"query.ttl\" = \"200ms\"\n";
    // The subjects of the history exclude each other, which a schema of query parameters cannot express.
    let history = "[[operations]]\ninclude-path = \"/v1/history\"\n\
                   checks.positive_data_acceptance.expected-statuses = [\"200\", \"400\"]\n";
    // Nor can it express that a candidate's body needs `resume`.
    let candidates = history.replace("path = \"/v1/history\"", "path-regex = \"/candidates$\"");
    let candidates = candidates.replace("\"400\"", "\"400\", \"403\", \"404\", \"409\", \"503\"");
    std::fs::write(options.path(), [parameters, history, &candidates].concat()).unwrap();
    let peer = http_address(&cluster, 1);
    for at in [http_address(&cluster, 0), peer] {
        wait_until("both members", || member_count(at) == 2);
        assert_eq!(json(at, "/openapi.json")["openapi"], "3.1.0");
        let mut command = tool("schemathesis");
        // The event stream never ends, and a node stops answering after it leaves.
        command.args(["--config-file", options.path().to_str().unwrap(), "run"]);
        command.args(["--exclude-path", "/v1/events", "--exclude-path", "/v1/leave"]);
        // A generated registration could make a peer send checks to any host. A seed refuses every registration.
        if at == peer {
            command.args(["--exclude-name", "PUT /v1/registrations/{id}"]);
            // These streams never end either, but a seed refuses them.
            command.args(["--exclude-path", "/v1/messages", "--exclude-path", "/v1/attachments"]);
        }
        command.args(["--max-examples", "20", "--phases", "examples,coverage,fuzzing", "--seed", "1"]);
        let output = command.arg(format!("http://{at}/openapi.json")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
    assert!(cluster.whole_log(1).iter().all(|event| event.event != "INSTANCE_REGISTERED"));
}
