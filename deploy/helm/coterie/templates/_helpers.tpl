{{/* The name of every object. A longer one would overflow the revision label that Kubernetes puts on each pod. */}}
{{- define "coterie.name" -}}
{{- $name := ternary .Release.Name (printf "%s-coterie" .Release.Name) (contains "coterie" .Release.Name) -}}
{{- if or (gt (len $name) 52) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
{{- fail (printf "the name %s must start with a letter, have no dot and have at most 52 characters; choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "coterie.selector" -}}
app.kubernetes.io/name: coterie
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: seed
{{- end -}}

{{/* Pods do not get these labels, so that a new chart version alone restarts no seed. */}}
{{- define "coterie.labels" -}}
{{ include "coterie.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The DNS domain of the seeds' pods. */}}
{{- define "coterie.domain" -}}
{{ include "coterie.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The addresses of all seeds, separated by commas. */}}
{{- define "coterie.seeds" -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{ if $ordinal }},{{ end }}{{ include "coterie.name" $ }}-{{ $ordinal }}.{{ include "coterie.domain" $ }}:{{ $.Values.ports.cluster }}
{{- end -}}
{{- end -}}

{{- define "coterie.mode" -}}
{{ if .Values.secure.existingSecret }}secure{{ else }}insecure{{ end }}
{{- end -}}
