"""Vault registers itself, and reports through a TTL check and a tag whether it is unsealed and active."""

from consul_clusters import ClusterTest
from programs import HOST, request


class Vault(ClusterTest):
    def start_vault(self):
        self.port = self.programs.port()
        address, cluster_address = f"{HOST}:{self.port}", f"{HOST}:{self.programs.port()}"
        settings = f"""
            api_addr = "http://{address}"
            cluster_addr = "https://{cluster_address}"
            disable_mlock = true
            storage "inmem_ha" {{}}
            listener "tcp" {{
                address = "{address}"
                cluster_address = "{cluster_address}"
                tls_disable = true
            }}
            service_registration "consul" {{
                address = "{self.one.address}"
                token = "{self.token or ""}"
                service_tags = "blue"
            }}
        """
        return self.programs.start("vault", "vault", "server", "-config", self.programs.write("vault.hcl", settings))

    def vault(self, path, body=None, token=""):
        return request(self.port, "PUT", f"/v1/sys/{path}", body, {"X-Vault-Token": token}).ok()

    def instances(self):
        """Returns what another agent lists: each instance's port, its role, and the status of Vault's own check."""
        return [
            (
                entry["Service"]["Port"],
                {"active", "standby", "blue"} & set(entry["Service"]["Tags"]),
                [check["Status"] for check in entry["Checks"] if check["ServiceID"]],
            )
            for entry in self.two.get("health/service/vault")
        ]

    def test_registration_follows_the_seal(self):
        vault = self.start_vault()
        self.wait_for("a sealed Vault", self.instances, [(self.port, {"standby", "blue"}, ["critical"])])

        self.wait_for("Vault's API", lambda: request(self.port, "GET", "/v1/sys/init").json(), {"initialized": False})
        secrets = self.vault("init", {"secret_shares": 1, "secret_threshold": 1}).json()
        self.vault("unseal", {"key": secrets["keys"][0]})
        self.wait_for("an active Vault", self.instances, [(self.port, {"active", "blue"}, ["passing"])])
        self.assertEqual(self.two.passing("vault"), [f"vault:{HOST}:{self.port}"])

        self.vault("seal", token=secrets["root_token"])
        self.wait_for("a sealed Vault", self.instances, [(self.port, {"standby", "blue"}, ["critical"])])
        self.assertEqual(self.two.passing("vault"), [])

        vault.terminate()
        self.wait_for("the deregistration", self.instances, [])
