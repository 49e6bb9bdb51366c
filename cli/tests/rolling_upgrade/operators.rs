//! The checks of operators' tokens and drains across the upgrade.

use std::path::Path;
use std::process::Command;

use crate::{Mixed, text};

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

    /// Checks that the release's commands still use the features of the first seed, which runs the new program.
    pub(crate) fn check_old_commands(&self) {
        let seed = format!("--seed {}{}", self.cluster.address(0), self.token_option("alice"));
        for (command, expected) in
            [("backup save old.backup", "old.backup"), ("shards", "work"), ("members", "new-disk")]
        {
            let printed = self.succeed(&self.old, &format!("{command} {seed}"));
            assert!(printed.contains(expected), "{command}: {printed}");
        }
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
}
