# Two teams in one secure cluster. Each namespace has its own Secret coterie-join, with config.csv and a scoped
# join.token; docs/operate/kubernetes.md creates them. The token decides which services a pod may advertise, and it
# adds the tag `team`. Replace the images. sidecar-secure.yaml explains the other settings.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  namespace: team-a
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: application
          image: registry.example.com/shop:1.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: peer-socket, mountPath: /run/coterie, readOnly: true}
      initContainers:
        - name: peer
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
            - {name: COTERIE_CONFIG, value: /etc/coterie/config.csv}
            - {name: COTERIE_TOKEN_FILE, value: /etc/coterie/join.token}
            - {name: COTERIE_TAG, value: "name=$(POD_NAME)"}
            - {name: COTERIE_SERVICE, value: "shop:8000"}
            - {name: COTERIE_HEALTH_CHECK, value: tcp}
            - {name: COTERIE_SOCKET, value: /run/coterie/peer.sock}
            - {name: COTERIE_STATE_DIR, value: /var/lib/coterie-peer/state}
            - {name: COTERIE_HTTP_MONITOR, value: "0.0.0.0:9011"}
            - {name: COTERIE_LOG_FILE, value: none}
          ports:
            - {name: peer, containerPort: 6001}
            - {name: peer-monitor, containerPort: 9011}
          livenessProbe:
            httpGet: {path: /health, port: peer-monitor}
            timeoutSeconds: 5
          resources:
            # This covers 1,000 members without broadcasts. See docs/reference/sizing.md for more.
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: coterie, mountPath: /etc/coterie, readOnly: true}
            - {name: peer-socket, mountPath: /run/coterie}
            - {name: peer-state, mountPath: /var/lib/coterie-peer}
      volumes:
        - {name: peer-socket, emptyDir: {}}
        - {name: peer-state, emptyDir: {}}
        - name: coterie
          secret:
            secretName: coterie-join
            defaultMode: 288 # 0440
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: billing
  namespace: team-b
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: billing
  template:
    metadata:
      labels:
        app.kubernetes.io/name: billing
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: application
          image: registry.example.com/billing:1.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: peer-socket, mountPath: /run/coterie, readOnly: true}
      initContainers:
        - name: peer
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
            - {name: COTERIE_CONFIG, value: /etc/coterie/config.csv}
            - {name: COTERIE_TOKEN_FILE, value: /etc/coterie/join.token}
            - {name: COTERIE_TAG, value: "name=$(POD_NAME)"}
            - {name: COTERIE_SERVICE, value: "billing:8000"}
            - {name: COTERIE_HEALTH_CHECK, value: tcp}
            - {name: COTERIE_SOCKET, value: /run/coterie/peer.sock}
            - {name: COTERIE_STATE_DIR, value: /var/lib/coterie-peer/state}
            - {name: COTERIE_HTTP_MONITOR, value: "0.0.0.0:9011"}
            - {name: COTERIE_LOG_FILE, value: none}
          ports:
            - {name: peer, containerPort: 6001}
            - {name: peer-monitor, containerPort: 9011}
          livenessProbe:
            httpGet: {path: /health, port: peer-monitor}
            timeoutSeconds: 5
          resources:
            # This covers 1,000 members without broadcasts. See docs/reference/sizing.md for more.
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: coterie, mountPath: /etc/coterie, readOnly: true}
            - {name: peer-socket, mountPath: /run/coterie}
            - {name: peer-state, mountPath: /var/lib/coterie-peer}
      volumes:
        - {name: peer-socket, emptyDir: {}}
        - {name: peer-state, emptyDir: {}}
        - name: coterie
          secret:
            secretName: coterie-join
            defaultMode: 288 # 0440
