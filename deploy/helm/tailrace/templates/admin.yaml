{{- if .Values.admin.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tailrace.metadata" (list . "-admin") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "tailrace.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels:
        {{- include "tailrace.releaseLabels" . | nindent 8 }}
        app.kubernetes.io/component: admin
    spec:
      {{- include "tailrace.pod" . | nindent 6 }}
      containers:
        - name: admin
          {{- include "tailrace.adminContainer" . | nindent 10 }}
          {{- include "tailrace.idleCommand" . | nindent 10 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 1Gi }
      {{- include "tailrace.adminVolumes" . | nindent 6 }}
{{- end }}
