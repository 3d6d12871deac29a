{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "tailrace.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "tailrace.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { port: 8401, protocol: TCP }
      from:
        - podSelector:
            matchLabels:
              {{- include "tailrace.nodeLabels" . | nindent 14 }}
    - ports:
        - { port: 8400, protocol: TCP }
      {{- with without (.Values.networkPolicy.clients | default list) "" }}
      from:
        - podSelector:
            matchLabels:
              {{- include "tailrace.releaseLabels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
