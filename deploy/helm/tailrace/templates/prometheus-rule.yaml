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
  {{- /* The file is a link, which "helm package" replaces with its content. npm leaves links out. */}}
  {{- .Files.Get "rules.yaml" | required "This copy of the chart lacks rules.yaml: copy deploy/observability/rules.yaml into it" | nindent 2 }}
{{- end }}
