apiVersion: v1
kind: Service
metadata:
  {{- include "tailrace.metadata" (list . "-peers") | nindent 2 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "tailrace.nodeLabels" . | nindent 4 }}
  ports:
    - { name: api, port: 8400, targetPort: api, appProtocol: tcp }
    - { name: peer, port: 8401, targetPort: peer, appProtocol: tcp }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "tailrace.metadata" (list . "") | nindent 2 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.service }}
  type: {{ .type }}
  {{- if and .externalTrafficPolicy (ne .type "ClusterIP") }}
  externalTrafficPolicy: {{ .externalTrafficPolicy }}
  {{- end }}
  {{- if eq .type "LoadBalancer" }}
  {{- with .loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with .loadBalancerSourceRanges | default list | compact }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "tailrace.nodeLabels" . | nindent 4 }}
  ports:
    # TLS must reach the node, which checks the client's certificate.
    - { name: api, port: {{ .Values.service.port }}, targetPort: api, appProtocol: tcp }
