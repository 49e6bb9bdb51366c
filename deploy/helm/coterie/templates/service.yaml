apiVersion: v1
kind: Service
metadata:
  name: {{ include "coterie.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "coterie.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A seed becomes ready only after it has found the other seeds by name.
  publishNotReadyAddresses: true
  selector:
    {{- include "coterie.selector" . | nindent 4 }}
  ports:
    - name: cluster
      port: {{ .Values.ports.cluster }}
      targetPort: cluster
    - name: monitor
      port: {{ .Values.ports.monitor }}
      targetPort: monitor
