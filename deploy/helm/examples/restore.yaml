# Restores the backup in the Secret coterie-backup into a new claim for the first seed of the release "coterie".
# Replace the image. Give the claim the chart's storage.size and storage.className. See docs/operate/kubernetes.md,
# which also explains which backup to choose: the newest one may hold an empty cluster.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-coterie-0
  labels:
    app.kubernetes.io/name: coterie
    app.kubernetes.io/instance: coterie
    app.kubernetes.io/component: seed
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: coterie-restore
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: restore
          image: registry.example.com/coterie:0.6.0
          args:
            - backup
            - restore
            - /backup/cluster.backup
            - --address=coterie-0.coterie.coterie.svc.cluster.local:5011
            - --data-dir=/data/seed
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-coterie-0
        - name: backup
          secret:
            secretName: coterie-backup
