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
  {{- /* rules.yaml is a symlink. "helm package" replaces it with its content, but npm omits it. */}}
  {{- .Files.Get "rules.yaml" | required "This copy of the chart lacks rules.yaml: copy deploy/observability/rules.yaml into it" | nindent 2 }}
{{- end }}
