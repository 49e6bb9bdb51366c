{{- if .Values.metrics.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "coterie.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (include "coterie.labels" . | fromYaml) .Values.metrics.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "coterie.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: monitor
      path: /metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      relabelings:
        # The default instance is the pod's address, which changes at each restart.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
