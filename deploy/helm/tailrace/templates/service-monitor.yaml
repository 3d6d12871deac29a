{{- if .Values.serviceMonitor.enabled }}
{{- $secret := include "tailrace.metricsSecret" . | quote }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "tailrace.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (include "tailrace.labels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  # Selects only one of the two Services, or each node would be scraped twice.
  selector:
    matchLabels:
      {{- include "tailrace.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: api
      path: /metrics
      scheme: https
      interval: {{ .Values.serviceMonitor.interval }}
      # By default, "instance" is the pod's address. Alerts must recognize a node after its pod was replaced.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
      tlsConfig:
        # Prometheus calls a pod by its address, which is not in the certificate.
        serverName: {{ include "tailrace.clientHost" . }}
        {{- with .Values.tls.caConfigMapName }}
        ca: { configMap: { name: {{ quote . }}, key: ca.crt } }
        {{- else }}
        ca: { secret: { name: {{ $secret }}, key: ca.crt } }
        {{- end }}
        cert: { secret: { name: {{ $secret }}, key: tls.crt } }
        keySecret: { name: {{ $secret }}, key: tls.key }
{{- end }}
