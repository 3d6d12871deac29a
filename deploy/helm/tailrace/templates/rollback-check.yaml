{{- /*
A rollback renders nothing, so "tailrace.check" doesn't run. But Helm runs the hooks of the earlier revision before it changes any
object. So this Job has the earlier number of nodes in its template, and reads the present one from the ConfigMap.
*/ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tailrace.metadata" (list . "-size") | nindent 2 }}
  annotations:
    # It stays with the volumes, and tells the next installation how many nodes their cluster has.
    helm.sh/resource-policy: keep
data:
  replicas: {{ quote .Values.replicas }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "tailrace.metadata" (list . "-rollback") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "tailrace.releaseLabels" . | nindent 8 }}
        app.kubernetes.io/component: rollback
    spec:
      {{- include "tailrace.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "tailrace.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              {{- .Files.Get "scripts/rollback.sh" | trim | nindent 14 }}
          env:
            - { name: WANTED, value: {{ quote .Values.replicas }} }
            - name: RUNNING
              valueFrom:
                configMapKeyRef: { name: {{ include "tailrace.name" . }}-size, key: replicas, optional: true }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 64Mi }
