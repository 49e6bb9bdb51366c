{{/*
Rejects an upgrade that the seeds' Raft log would contradict, or that endangers the quorum. `lookup` finds nothing under
`helm template`, so these checks need `helm upgrade`. They read annotations, because `kubectl scale` may have changed
the number of replicas.
*/}}
{{- define "coterie.checkUpgrade" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "coterie.name" .) -}}
{{- with dig "metadata" "annotations" "coterie/seeds" "" $installed -}}
  {{- $old := splitList "," . -}}
  {{- $new := splitList "," (include "coterie.seeds" $) -}}
  {{- if ne (first $old) (first $new) -}}
    {{- fail (printf "the address of seed %s cannot change to %s; keep clusterDomain and ports.cluster" (first $old) (first $new)) -}}
  {{- end -}}
  {{- if and (ne (len $old) (len $new)) (ne (len $new) (int $.Values.confirmReplicas)) -}}
    {{- fail (printf "changing replicas from %d to %d does not change the set of seeds; run seed-add or seed-remove first, then also set confirmReplicas=%d (see docs/operate/kubernetes.md)" (len $old) (len $new) (len $new)) -}}
  {{- end -}}
  {{- $mode := dig "metadata" "annotations" "coterie/mode" "" $installed -}}
  {{- if ne $mode (include "coterie.mode" $) -}}
    {{- fail (printf "the cluster is %s, and a rolling update cannot change that; keep secure.existingSecret as it was" $mode) -}}
  {{- end -}}
  {{- include "coterie.checkReadiness" (dict "chart" $ "installed" $installed "oldCount" (len $old)) -}}
{{- end -}}
{{- end -}}

{{/*
Rejects an upgrade that would stop a seed while another is down. The controller begins with the last seed and waits
until it is ready, so that seed may be down. If no seed is ready, there is no quorum to lose.
*/}}
{{- define "coterie.checkReadiness" -}}
{{- $chart := .chart -}}
{{- $ready := int (dig "status" "readyReplicas" 0 .installed) -}}
{{- if and (gt $ready 0) (lt $ready .oldCount) (ne (int $chart.Values.forceRevision) $chart.Release.Revision) -}}
  {{- range $ordinal := until (int (min .oldCount (sub $chart.Values.replicas 1))) -}}
    {{- $name := printf "%s-%d" (include "coterie.name" $chart) $ordinal -}}
    {{- $isReady := false -}}
    {{- range dig "status" "conditions" list (lookup "v1" "Pod" $chart.Release.Namespace $name) -}}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) -}}
    {{- end -}}
    {{- if not $isReady -}}
      {{- fail (printf "seed %s is not ready, so a restart of another seed could end the quorum; repair it first, or set forceRevision=%d (see docs/operate/kubernetes.md)" $name $chart.Release.Revision) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "coterie.checkKeys" -}}
{{- if not (or .Values.secure.existingSecret .Values.insecure) -}}
  {{- fail "the seeds have no keys; put the output of `coterie keygen` into a Secret and set secure.existingSecret, or set insecure=true to trust every pod that can reach the seeds (see docs/operate/kubernetes.md)" -}}
{{- end -}}
{{- end -}}

{{- define "coterie.checkPorts" -}}
{{- if ne (len (uniq (splitList "," (join "," (values .Values.ports))))) (len .Values.ports) -}}
  {{- fail "two of ports.cluster, ports.monitor and ports.http are equal; give each its own number" -}}
{{- end -}}
{{- end -}}
