# The values for production. They name the keys, and add monitoring, CPU and zones to the defaults of the chart.
# docs/operate/kubernetes.md passes this file to `helm install`, and then adds the backups and an operator.
secure:
  existingSecret: coterie-keys

metrics:
  # The Prometheus Operator ignores these annotations. With it, also set metrics.podMonitor.enabled.
  annotations: true

resources:
  requests:
    cpu: 500m

# One seed in each of three zones.
topologySpreadConstraints:
  - maxSkew: 1
    minDomains: 3
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
    labelSelector:
      matchLabels:
        # This must be the release's name.
        app.kubernetes.io/instance: coterie
        app.kubernetes.io/component: seed
