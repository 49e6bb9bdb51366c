# Saves backups with an operator's token, so that the jobs have no seed's key. The seeds need
# `COTERIE_CHANGES_FROM: anywhere`, as in deploy/helm/production.yaml.
# A failed run leaves the previous file intact.
#
# The first CronJob writes cluster.backup every night. Each of the others writes a file of its own once a week, so the
# claim holds the last seven days. One CronJob cannot do that, because the image has no shell to compute a file's name.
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
apiVersion: v1
kind: List
items:
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup
    spec:
      schedule: "17 3 * * *"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec: &job
          backoffLimit: 3
          activeDeadlineSeconds: 3600
          template:
            spec: &pod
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
                - &container
                  name: backup
                  image: registry.example.com/coterie:0.6.0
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
  # These start after the deadline of the nightly job, because only one node can mount the claim at a time.
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-mon
    spec:
      schedule: "27 4 * * 1"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Mon.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-tue
    spec:
      schedule: "27 4 * * 2"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Tue.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-wed
    spec:
      schedule: "27 4 * * 3"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Wed.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-thu
    spec:
      schedule: "27 4 * * 4"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Thu.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-fri
    spec:
      schedule: "27 4 * * 5"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Fri.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-sat
    spec:
      schedule: "27 4 * * 6"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Sat.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
  - apiVersion: batch/v1
    kind: CronJob
    metadata:
      name: coterie-backup-sun
    spec:
      schedule: "27 4 * * 0"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          <<: *job
          template:
            spec:
              <<: *pod
              containers:
                - <<: *container
                  args: [backup, save, /backup/cluster-Sun.backup,
                    --config=/etc/coterie/config.csv, --token-file=/etc/coterie/backup.token]
