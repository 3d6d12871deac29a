{{- if .Values.backup.to }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "tailrace.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int64 .Values.backup.deadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "tailrace.releaseLabels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "tailrace.pod" . | nindent 10 }}
          serviceAccountName: {{ include "tailrace.name" . }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "tailrace.adminContainer" . | nindent 14 }}
              command: [tailrace, backup, {{ quote .Values.backup.to }}, --keep, {{ int64 .Values.backup.keep | quote }}]
              {{- with .Values.backup.credentialsSecretName }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              resources:
                {{- toYaml .Values.backup.resources | nindent 16 }}
          {{- include "tailrace.adminVolumes" . | nindent 10 }}
{{- end }}
