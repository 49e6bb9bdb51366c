{{- include "coterie.checkKeys" . -}}
{{- include "coterie.checkPorts" . -}}
{{- include "coterie.checkUpgrade" . -}}
{{- $name := include "coterie.name" . -}}
{{- $domain := include "coterie.domain" . -}}
{{- $ports := .Values.ports -}}
{{- $address := printf "$(POD_NAME).%s:%d" $domain (int $ports.cluster) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "coterie.labels" . | nindent 4 }}
  annotations:
    coterie/seeds: {{ include "coterie.seeds" . }}
    coterie/mode: {{ include "coterie.mode" . }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # No seed of a new cluster is ready until all seeds run, so an ordered start would never finish.
  podManagementPolicy: Parallel
  # With Parallel, the controller stops a seed even if one with a lower number is down. _checks.tpl and
  # deploy/helm/restart-guard.yaml prevent that.
  updateStrategy:
    type: RollingUpdate
    # Without a partition, a deleted pod may return with the old values, so that a correction would not reach it.
    rollingUpdate:
      partition: 0
  selector:
    matchLabels:
      {{- include "coterie.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "coterie.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- $annotations := deepCopy .Values.podAnnotations }}
      {{- if .Values.metrics.annotations }}
      {{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString $ports.monitor) "prometheus.io/path" "/metrics") }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would otherwise set variables that start with COTERIE_ for each Service whose name does.
      enableServiceLinks: false
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- $otherSeeds := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "coterie.selector" . | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- list $otherSeeds | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- list (dict "weight" 100 "podAffinityTerm" $otherSeeds) | toYaml | nindent 12 }}
          {{- end }}
      containers:
        - name: seed
          image: {{ printf "%s:%s" (required "image.repository is empty; build the Dockerfile, push the image and set its name" .Values.image.repository) (default .Chart.AppVersion .Values.image.tag) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [seed, {{ $address | quote }}]
          # The settings are variables, so that commands run by `kubectl exec` get them too.
          {{- $env := dict
            "COTERIE_SEED" $address
            "COTERIE_LISTEN" (printf "%s:%d" .Values.bindAddress (int $ports.cluster))
            "COTERIE_HTTP_MONITOR" (printf "%s:%d" .Values.bindAddress (int $ports.monitor))
            "COTERIE_HTTP" (printf "127.0.0.1:%d" (int $ports.http))
            "COTERIE_DATA_DIR" "/data/seed"
            "COTERIE_LOG_FILE" "none"
          }}
          {{- if .Values.secure.existingSecret }}
          {{- $env = merge $env (dict "COTERIE_CONFIG" "/etc/coterie/list/config.csv" "COTERIE_KEY_FILE" "/etc/coterie/seed.key" "COTERIE_CHANGES_FROM" "anywhere") }}
          {{- else }}
          {{- $env = merge $env (dict "COTERIE_SEEDS" (include "coterie.seeds" .) "COTERIE_INSECURE" "true") }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- range $variable, $value := mergeOverwrite $env .Values.env }}
            - name: {{ $variable }}
              {{- /* Helm reads the numbers of a file as floats, and `quote` alone would print 1000000 as 1e+06. */}}
              value: {{ ternary (toString $value) (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
          ports:
            - name: cluster
              containerPort: {{ $ports.cluster }}
            - name: monitor
              containerPort: {{ $ports.monitor }}
          # A seed verifies and rewrites its store when it starts, which takes long on a slow disk.
          startupProbe:
            httpGet: {path: /health, port: monitor}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # /health does not depend on a quorum, because a restart would not bring one back.
          livenessProbe:
            httpGet: {path: /health, port: monitor}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /ready, port: monitor}
            # Node drains ignore the StatefulSet's own minReadySeconds, and so do rolling updates of Kubernetes 1.33.
            initialDelaySeconds: {{ int .Values.minReadySeconds }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            # The data directory is one level down, because the volume's root may hold lost+found.
            - name: data
              mountPath: /data
      {{- with .Values.secure.existingSecret }}
            - name: list
              mountPath: /etc/coterie/list
              readOnly: true
            # The container sees only its own key, so a compromised seed cannot sign for the others.
            - name: keys
              mountPath: /etc/coterie/seed.key
              subPathExpr: $(POD_NAME).key
              readOnly: true
      volumes:
        - name: list
          secret:
            secretName: {{ quote . }}
            items:
              - {key: config.csv, path: config.csv}
        - name: keys
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              {{- range $ordinal := until (int $.Values.replicas) }}
              - key: seed_{{ $name }}-{{ $ordinal }}.{{ $domain }}_{{ $ports.cluster }}.key
                path: {{ $name }}-{{ $ordinal }}.key
              {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
