{{- /* An upgrade with --reuse-values may lack the key. */}}
{{- if (.Values.prometheusRule).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "tailrace.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- merge (include "tailrace.labels" . | fromYaml) (.Values.prometheusRule.labels | default dict) | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "rules.yaml" | nindent 2 }}
{{- end }}
