# A setting of Consul's agent is ignored.
data_dir = "/var/lib/consul"

service {
  id   = "shop-1"
  name = "My_Shop.v2"
  port = 8001
  tags = ["blue", "größe",]
  meta = { version = "2", literal = "${NAME}" }
  enable_tag_override = true

  tagged_addresses {
    wan {
      address = "shop.invalid"
      port    = 443
    }
  }
  weights {
    passing = 5
    warning = 2
  }
  // The guard replaces the address with that of a seed's HTTP API.
  check {
    id       = "ready"
    name     = "Ready"
    http     = "http://$TARGET/health"
    method   = "GET"
    header   = { "X-Probe" = ["one"] }
    interval = "1s"
    timeout  = "20s"
    deregister_critical_service_after = "1m"
    notes    = <<EOT
two
lines
EOT
  }
}

/* A second block defines a second service. */
service {
  name = "my-job"
  checks = [
    { id = "script", name = "Script", args = ["sh", "-c", "exit 1"], interval = "1h" },
    { id = "port", name = "Port", tcp = "$TARGET", interval = "1s" },
  ]
}
