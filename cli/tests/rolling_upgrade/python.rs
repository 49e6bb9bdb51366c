//! Python members with this commit's package. In a secure cluster, they join with a scoped token that the release has created.

use std::process::{Command, Stdio};

use coterie_local_cluster::NodeProcess;
use serde_json::Value;

use crate::Mixed;
use crate::common::http::{get, http_address};
use crate::common::wait_until;

pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The directory of this commit's package.
pub(crate) const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/python");

/// A process of `member.py`.
pub(crate) struct PythonMember {
    /// The name of the member and of its service.
    name: &'static str,
    /// The port that its instance got last.
    port: u16,
    process: NodeProcess,
}

impl Mixed {
    pub(crate) fn add_first_python_member(&mut self) {
        if self.cluster.cluster.layout.secure {
            let scope =
                "--tag team=a --service a-* --allow-tag name=a-* --allow-tag port=* --allow-tag other_team=*";
            let create = format!(
                "token --key-file {} --reusable --to team-a.token --name team-a {scope}",
                self.key_file()
            );
            let (is_done, text) = self.run(&self.old, &create);
            assert!(is_done, "{text}");
        }
        self.add_python_member("a-new");
    }

    pub(crate) fn add_python_member(&mut self, name: &'static str) {
        let mut command = Command::new("python3");
        command
            .args(["-B", &format!("{ROOT}/cli/tests/rolling_upgrade/member.py")])
            .args([&self.cluster.ip.to_string(), name])
            .env("PYTHONPATH", CLIENT)
            .current_dir(self.cluster.path())
            .stdin(Stdio::piped());
        let process = NodeProcess::spawn(&mut command).unwrap();
        self.python.push(PythonMember { name, port: 8_000, process });
        self.check_python_members();
    }

    /// Checks that each Python member still commits changes as the same member, and that the seeds enforce its scope.
    pub(crate) fn check_python_members(&mut self) {
        let nodes: Vec<_> =
            self.running().into_iter().map(|node| http_address(&self.cluster, node)).collect();
        for PythonMember { name, port, process } in &mut self.python {
            *port += 1;
            process.write_line(&port.to_string()).unwrap();
            let mut report = None;
            wait_until(&format!("the report of {name}"), || {
                assert!(process.is_alive(), "{name} has exited");
                report = self.writers[0].view().members().map(|member| member.tags.clone()).find(|tags| {
                    tags.get("name").is_some_and(|it| it == name) && tags["port"] == port.to_string()
                });
                report.is_some()
            });
            let report = report.unwrap();
            if self.cluster.cluster.layout.secure {
                assert_eq!(report["team"], "a");
                assert!(report["other_team"].contains("does not allow service b-web"), "{report:?}");
            } else {
                assert_eq!(report["other_team"], "accepted");
            }
            for node in &nodes {
                wait_until(&format!("the instance of {name} at {node}"), || {
                    let (_, _, body) = get(*node, &format!("/v1/services/{name}"));
                    serde_json::from_str::<Value>(&body).unwrap()["instances"][0]["port"] == *port
                });
            }
        }
    }
}
