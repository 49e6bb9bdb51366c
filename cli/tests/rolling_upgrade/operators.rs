//! The checks of operators' tokens, the history and the list of problems beside nodes and commands of 0.3.0 and 0.4.0.

use std::path::Path;
use std::process::Command;

use coterie_local_cluster::free_base_port;

use crate::common::http::{http_address, json};
use crate::common::wait_until;
use crate::features::HEALTH_FILE;
use crate::{F8074E71, Mixed, start_seed, text};

impl Mixed {
    /// Runs a command of `program`. Returns whether it has succeeded, and its output.
    pub(crate) fn run(&self, program: &Path, args: &str) -> (bool, String) {
        let output =
            Command::new(program).args(args.split(' ')).current_dir(self.cluster.path()).output().unwrap();
        (output.status.success(), text(&output))
    }

    /// Returns the name of the first seed's key file.
    pub(crate) fn key_file(&self) -> String {
        format!("seed_{}_{}.key", self.cluster.ip, self.cluster.address(0).port())
    }

    /// Runs a command of `program`, which must succeed. Returns its output.
    fn succeed(&self, program: &Path, args: &str) -> String {
        let (is_done, text) = self.run(program, args);
        assert!(is_done, "{args}: {text}");
        text
    }

    /// Returns the option with which a command uses the token of `operator`, if the cluster is secure.
    fn token_option(&self, operator: &str) -> String {
        if self.cluster.cluster.layout.secure {
            format!(" --token-file {operator}.token")
        } else {
            String::new()
        }
    }

    /// With the release's program, creates the tokens of two operators, drains a peer as one, and revokes the other's.
    pub(crate) fn drain_as_operator(&mut self) {
        if self.cluster.cluster.layout.secure {
            let key = self.key_file();
            for name in ["alice", "bob"] {
                let create =
                    format!("token --key-file {key} --name {name} --drain --backup --to {name}.token");
                self.succeed(&self.old, &create);
                self.succeed(&self.old, &format!("members --token-file {name}.token"));
            }
            self.succeed(&self.old, "revoke --token bob.token");
        }
        let peer = self.cluster.peers()[1];
        let (address, token) = (self.cluster.address(peer), self.token_option("alice"));
        self.succeed(&self.old, &format!("drain {address} --resign --reason new-disk{token}"));
        self.drained = Some(peer);
    }

    /// Checks that the drain has kept its reason, and each token its rights. The peer then takes work again.
    pub(crate) fn end_drain_as_operator(&mut self) {
        let Some(peer) = self.drained.take() else { return };
        let (address, token) = (self.cluster.address(peer), self.token_option("alice"));
        for program in [&self.old, &self.new] {
            let members = self.succeed(program, &format!("members{token}"));
            assert!(members.contains("new-disk"), "{members}");
        }
        self.succeed(&self.new, &format!("backup save upgraded.backup{token}"));
        if self.cluster.cluster.layout.secure {
            let (is_done, text) =
                self.run(&self.new, &format!("drain {address} --undo --token-file bob.token"));
            assert!(!is_done && text.contains("revoked"), "{text}");
        }
        self.succeed(&self.new, &format!("drain {address} --undo{token}"));
        self.wait_for_agreement();
    }

    /// Checks that an operator's token gives no rights at an old program, and that old commands read what it has done.
    fn check_operator_token(&self, old_peer: usize) {
        let succeed = |program, args: &str| self.succeed(program, args);
        let key = self.key_file();
        succeed(&self.new, &format!("token --key-file {key} --name alice --drain --backup --to alice.token"));
        succeed(&self.new, "backup save alice.backup --token-file alice.token");
        let port = free_base_port(self.cluster.ip, 1).unwrap();
        let (is_done, text) =
            self.run(&self.old, &format!("peer {}:{port} --token-file alice.token", self.cluster.ip));
        assert!(!is_done && text.contains("token"), "{text}");
        let drain = format!("drain {} --token-file alice.token", self.cluster.address(old_peer));
        let (is_done, text) = self.run(&self.new, &drain);
        assert!(!is_done && text.contains("0.4.0"), "{text}");
        assert!(!succeed(&self.old, "members").contains("draining"));

        wait_until("the backup in the history", || {
            succeed(&self.new, "explain --cluster").contains("backup")
        });
        assert!(succeed(&self.old, "explain --cluster").contains("version"));
        assert!(succeed(&self.old, "tokens").contains("unscoped"));
    }

    /// Waits until a new seed lists only notes, although older nodes send it no reports.
    fn wait_for_no_problem(&self, seed: usize) {
        wait_until("a list without warnings", || {
            let list = json(http_address(&self.cluster, seed), "/v1/problems");
            list["problems"].as_array().unwrap().iter().all(|problem| problem["severity"] == "note")
        });
    }
}

#[test]
fn operator_tokens_and_problems_work_beside_nodes_of_f8074e71() {
    let mut mixed = Mixed::start(F8074E71, true);
    std::fs::write(mixed.cluster.path().join(HEALTH_FILE), "").unwrap();
    for seed in mixed.cluster.seeds() {
        assert_eq!(mixed.cluster.stop(seed), Some(0));
        start_seed(&mut mixed.cluster, seed, &mixed.new);
        mixed.wait_for_no_problem(seed);
    }
    wait_until("the upgrade", || mixed.upgrade().status.success());
    mixed.check_operator_token(mixed.cluster.peers()[0]);
}
