//! Restricted tokens and their refusals, as a JSON client of a secure cluster sees them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::{entropy, wall};
use coterie_common::base::limits::SCOPE_BYTES_MAX;
use coterie_common::net::key_file::read_key;
use coterie_common::net::{Authenticator, Identity, Stream, listener, tcp};
use coterie_common::{Address, Proof, Restriction, Rights, Scope, SecretKey, Token, Wire};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::wire::frame;
use crate::cluster::secure::key_of;
use crate::common::{DEADLINE, LONG_TIMEOUTS, TestCluster, wait_for_success};

async fn read(stream: &mut Stream) -> std::io::Result<Value> {
    let mut payload = vec![0; usize::try_from(stream.read_u32().await?).unwrap()];
    stream.read_exact(&mut payload).await?;
    Ok(serde_json::from_slice(&payload).unwrap())
}

async fn write(stream: &mut Stream, message: &Value) -> std::io::Result<()> {
    stream.write_all(&frame(message)).await?;
    stream.flush().await
}

async fn answer_pings(mut stream: Stream, own: Address) -> std::io::Result<()> {
    loop {
        let ping = read(&mut stream).await?;
        if ping["type"] == "PING" {
            let pong = json!({"type": "PONG", "from_ip": own.ip().to_string(), "from_port": own.port(),
                "nonce": ping["nonce"]});
            write(&mut stream, &pong).await?;
        }
    }
}

/// An extended session with the first seed. Only its TLS comes from the product.
struct Client {
    session: Stream,
    key: SecretKey,
    own: Address,
    incarnation: u8,
}

impl Client {
    async fn connect(cluster: &TestCluster, version: u8) -> Self {
        let key = SecretKey::from_bytes(entropy());
        let auth = Authenticator::secure(&key.clone().into(), []).unwrap();
        let socket = tcp::bind(SocketAddr::new(cluster.ip, 0)).unwrap();
        let own = Address::from(socket.local_addr().unwrap());
        let (arrivals, mut streams) = mpsc::channel(16);
        tokio::spawn(listener::accept_loop(tcp::adopt(socket).unwrap(), auth.clone(), arrivals, |it| it));
        tokio::spawn(async move {
            while let Some(stream) = streams.recv().await {
                tokio::spawn(answer_pings(stream, own));
            }
        });
        let session = auth.dial(cluster.address(0), Identity::Any(Wire::Json), DEADLINE).await.unwrap();
        let mut client = Client { session, key, own, incarnation: 0 };
        client.send(json!({"type": "COTERIE_EXTEND", "version": version, "release": "test"})).await;
        client.send(json!({"type": "COTERIE_CLUSTER", "cluster": null})).await;
        client
    }

    /// Sends `message` with this client's address.
    async fn send(&mut self, mut message: Value) {
        (message["ip"], message["port"]) = (self.own.ip().to_string().into(), self.own.port().into());
        write(&mut self.session, &message).await.unwrap();
    }

    /// Sends a request whose signed bytes are `action`, the member's ID, and `rest`.
    async fn send_signed(&mut self, action: u8, rest: &[u8], mut message: Value) {
        let std::net::IpAddr::V4(ip) = self.own.ip() else { panic!("the test cluster uses IPv4") };
        let port = self.own.port().to_le_bytes();
        let id = [&[0][..], &ip.octets(), &[0xfb], &port, &[self.incarnation]].concat();
        let bytes = [b"\x1ccoterie: a member's own wish", &[action][..], &id, rest].concat();
        message["proof"] = Proof::new(&self.key, &bytes).to_string().into();
        message["incarnation"] = self.incarnation.into();
        self.send(message).await;
    }

    /// Reads until a message of one of these types arrives.
    async fn expect(&mut self, kinds: &[&str]) -> Value {
        loop {
            let message = tokio::time::timeout(DEADLINE, read(&mut self.session)).await;
            let message = message.unwrap_or_else(|_| panic!("none of {kinds:?} arrived")).unwrap();
            if kinds.iter().any(|kind| message["type"] == *kind) {
                return message;
            }
        }
    }

    /// Registers, and returns the scope or the final rejection, or the admission if neither precedes it.
    async fn register(&mut self, token: &str, tags: Value) -> Value {
        for _ in 0..5 {
            self.send(json!({"type": "COTERIE_REGISTER", "life": 0, "token": token, "tags": tags})).await;
            let answer = self.expect(&["COTERIE_SCOPE", "COTERIE_ADMITTED", "REGISTER_RESPONSE"]).await;
            if answer["retry"] != true {
                return answer;
            }
        }
        panic!("every registration was rejected");
    }

    /// Records the incarnation, and returns this member's tags.
    fn on_admitted(&mut self, admission: &Value) -> Value {
        self.incarnation = u8::try_from(admission["incarnation"].as_u64().unwrap()).unwrap();
        let members = admission["members"].as_array().unwrap();
        members.iter().find(|member| member["port"] == self.own.port()).unwrap()["tags"].clone()
    }

    async fn request_web_and_db(&mut self) {
        let services = json!({"db": {"port": 81, "healthy": true}, "web": {"port": 80, "healthy": true}});
        let request =
            json!({"type": "COTERIE_SET_SERVICES", "sequence": 1, "services": services, "draining": false});
        self.send_signed(3, b"\x01\x02\x02db\x51\x01\x03web\x50\x01\x00", request).await;
    }

    async fn request_jobs_and_cron(&mut self) {
        let campaigns = json!([{"number": 1, "election": "jobs"}, {"number": 2, "election": "cron"}]);
        let request = json!({"type": "COTERIE_SET_CAMPAIGNS", "sequence": 1, "campaigns": campaigns});
        self.send_signed(2, b"\x01\x02\x01\x04jobs\x02\x04cron", request).await;
    }
}

fn sign(cluster: &TestCluster, restriction: Restriction) -> String {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    let until = wall().after(Duration::from_secs(86_400));
    Token::signed(&key, 1, until, Token::REUSABLE).restricted(&key, restriction).to_string()
}

/// Returns a restriction of the largest size, which a pattern for tags fills up.
fn largest_restriction() -> Restriction {
    let padded = |length: usize| {
        let scope = Scope {
            services: vec!["web".into()],
            elections: vec!["jobs".into()],
            fixed_tags: [("team".to_owned(), "a".to_owned())].into(),
            allowed_tags: vec![("k".into(), "v".repeat(length).into())],
            ..Scope::default()
        };
        Restriction { name: None, rights: Rights::Scoped(Arc::new(scope)) }
    };
    let restriction = padded(1_000 + SCOPE_BYTES_MAX - padded(1_000).size());
    assert_eq!(restriction.size(), SCOPE_BYTES_MAX);
    restriction
}

const NO_DB: &str = "the token does not allow service db; it allows web";
const NO_CRON: &str = "the token does not allow election cron; it allows jobs";
const FIXED: &str = "the token fixes the tag team=a, so it cannot be changed or removed";

async fn check_version_5(cluster: &TestCluster, token: &str) {
    let mut client = Client::connect(cluster, 5).await;
    let rejection = client.register(token, json!({"team": "b"})).await;
    assert_eq!(rejection["reason"], format!("not_allowed: {FIXED}"));

    let scope = client.register(token, json!({})).await;
    assert_eq!(scope, json!({"type": "COTERIE_SCOPE", "fixed_tags": {"team": "a"}}));
    let admission = client.expect(&["COTERIE_ADMITTED"]).await;
    assert_eq!(client.on_admitted(&admission), json!({"team": "a"}));

    let after = client.incarnation;
    client.send_signed(1, &[after, 0], json!({"type": "COTERIE_SET_TAGS", "after": after, "tags": {}})).await;
    assert_eq!(
        client.expect(&["COTERIE_TAGS_REJECTED"]).await,
        json!({"type": "COTERIE_TAGS_REJECTED", "tags": {}, "reason": "not_allowed", "detail": FIXED})
    );

    // A repeated update gets the same answer.
    for _ in 0..2 {
        client.request_web_and_db().await;
        let refused = json!([{"name": "db", "reason": "not_allowed", "detail": NO_DB}]);
        assert_eq!(
            client.expect(&["COTERIE_SERVICES_REFUSED"]).await,
            json!({"type": "COTERIE_SERVICES_REFUSED", "sequence": 1, "refused": refused})
        );

        client.request_jobs_and_cron().await;
        let answers = ["COTERIE_CAMPAIGNS_REFUSED", "COTERIE_CAMPAIGNS_UPDATED"];
        let refused = json!([{"number": 2, "reason": "not_allowed", "detail": NO_CRON}]);
        assert_eq!(
            client.expect(&answers).await,
            json!({"type": answers[0], "sequence": 1, "refused": refused})
        );
        assert_eq!(client.expect(&answers).await, json!({"type": answers[1], "sequence": 1}));
    }

    client.send(json!({"type": "COTERIE_VIEW_REQUEST", "linearizable": true})).await;
    let catalog = client.expect(&["COTERIE_CATALOG"]).await;
    assert_eq!(catalog["members"][0]["services"], json!({"web": {"port": 80, "healthy": true}}));
}

async fn check_version_4(cluster: &TestCluster, token: &str) {
    let mut client = Client::connect(cluster, 4).await;
    let admission = client.register(token, json!({})).await;
    assert_eq!(client.on_admitted(&admission), json!({"team": "a"}));

    client.request_web_and_db().await;
    assert_eq!(
        client.expect(&["COTERIE_SERVICES_REFUSED", "COTERIE_SERVICES_REJECTED"]).await,
        json!({"type": "COTERIE_SERVICES_REJECTED", "sequence": 1, "reason": "not_allowed", "detail": NO_DB})
    );
    client.request_jobs_and_cron().await;
    assert_eq!(
        client.expect(&["COTERIE_CAMPAIGNS_REFUSED", "COTERIE_CAMPAIGNS_UPDATED"]).await,
        json!({"type": "COTERIE_CAMPAIGNS_UPDATED", "sequence": 1, "reason": "not_allowed", "detail": NO_CRON})
    );
}

async fn check_read_only(cluster: &TestCluster) {
    let token = sign(cluster, Restriction { name: None, rights: Rights::ReadOnly });
    let mut client = Client::connect(cluster, 5).await;
    client.send(json!({"type": "COTERIE_AUTHORIZE", "token": token})).await;
    client.send(json!({"type": "COTERIE_VIEW_REQUEST", "linearizable": true})).await;
    let view = client.expect(&["COTERIE_VIEW", "COTERIE_CLOSE"]).await;
    assert_eq!((&view["type"], &view["members"]), (&json!("COTERIE_VIEW"), &json!([])));

    let rejection = Client::connect(cluster, 5).await.register(&token, json!({})).await;
    let reason =
        "not_allowed: the token is read-only, so it cannot join; create a join token with `coterie token`";
    assert_eq!(rejection["reason"], reason);
}

#[test]
fn restricted_tokens_bind_json_clients_of_each_version() {
    let cluster = TestCluster::form_secure_with(3, 0, &LONG_TIMEOUTS);
    // A seed knows the leader before it has applied the bootstrap, and rejects readers until then.
    let list = coterie_local_cluster::directory::seed_list_path(cluster.path());
    wait_for_success(&[
        "seed",
        "--check",
        &cluster.address(0).to_string(),
        "--config",
        list.to_str().unwrap(),
    ]);
    let token = sign(&cluster, largest_restriction());
    Runtime::new().unwrap().block_on(async {
        check_read_only(&cluster).await;
        check_version_5(&cluster, &token).await;
        check_version_4(&cluster, &token).await;
    });
}
