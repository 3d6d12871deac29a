{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "tailrace.metadata" (list . "") | nindent 2 }}
spec:
  # Only one, even with five nodes: a stream has three replicas by default, and needs two of them.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "tailrace.nodeLabels" . | nindent 6 }}
{{- end }}
