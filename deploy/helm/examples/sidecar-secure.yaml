# An application with a peer as its sidecar, for a secure cluster. The Secret coterie-join holds config.csv and
# join.token; docs/operate/kubernetes.md creates it.
# Replace both images. The application uses the HTTP API at /run/coterie/peer.sock.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: web
  template:
    metadata:
      labels:
        app.kubernetes.io/name: web
    spec:
      # Before Linux 6.9, the peer can prove a candidate's exit only with this setting. Read kubernetes.md first.
      # shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: application
          image: registry.example.com/web:1.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            # The mount is read-only, so the application can connect to the socket but cannot replace it.
            - {name: peer-socket, mountPath: /run/coterie, readOnly: true}
      initContainers:
        - name: peer
          # This makes the container a sidecar: it starts before the application and stops after it.
          restartPolicy: Always
          image: registry.example.com/coterie:0.6.0
          args: [peer, $(POD_IP), "6001"]
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes 1.35 copies this label from the node to the pod. Without the label, the zone is empty.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - {name: COTERIE_CONFIG, value: /etc/coterie/config.csv}
            - {name: COTERIE_TOKEN_FILE, value: /etc/coterie/join.token}
            - {name: COTERIE_TAG, value: "name=$(POD_NAME),zone=$(POD_ZONE),role=web"}
            - {name: COTERIE_SOCKET, value: /run/coterie/peer.sock}
            - {name: COTERIE_STATE_DIR, value: /var/lib/coterie-peer/state}
            # Answer DNS queries such as web.service.coterie on 127.0.0.1.
            - {name: COTERIE_DNS, value: "8600"}
            - {name: COTERIE_HTTP_MONITOR, value: "0.0.0.0:9011"}
            - {name: COTERIE_LOG_FILE, value: none}
          ports:
            - {name: peer, containerPort: 6001}
            - {name: peer-monitor, containerPort: 9011}
          # Add no probe of /ready. If the seeds lost their quorum, it would take every pod out of service.
          livenessProbe:
            httpGet: {path: /health, port: peer-monitor}
            timeoutSeconds: 5
          # There is no CPU limit, because the seeds remove a peer that is throttled for too long.
          resources:
            # This covers 1,000 members without broadcasts. See docs/reference/sizing.md for more.
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            # Without a subPath, Kubernetes updates the files when the Secret changes.
            - {name: coterie, mountPath: /etc/coterie, readOnly: true}
            - {name: peer-socket, mountPath: /run/coterie}
            - {name: peer-state, mountPath: /var/lib/coterie-peer}
      volumes:
        - {name: peer-socket, emptyDir: {}}
        # This volume outlasts a restart of the peer's container. No other container may mount it.
        - {name: peer-state, emptyDir: {}}
        - name: coterie
          secret:
            secretName: coterie-join
            defaultMode: 288 # 0440
