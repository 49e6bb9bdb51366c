# Saves a backup every night with an operator's token, so that the job has no seed's key. The seeds need
# `COTERIE_CHANGES_FROM: anywhere`. A failed run leaves the previous file intact.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: coterie-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: coterie-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: registry.example.com/coterie:0.5.0
              args:
                - backup
                - save
                - /backup/cluster.backup
                - --config=/etc/coterie/config.csv
                - --token-file=/etc/coterie/backup.token
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - {name: backups, mountPath: /backup}
                - {name: token, mountPath: /etc/coterie, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: coterie-backups
            - name: token
              secret:
                secretName: coterie-backup-token
                defaultMode: 288 # 0440
