{{- define "tailrace.certificateTerms" -}}
{{- $own := dict "name" (printf "%s-ca" (include "tailrace.name" .)) "kind" "Issuer" -}}
duration: {{ .Values.tls.certManager.duration }}
privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
issuerRef: {{ .Values.tls.certManager.issuerRef | default $own | toJson }}
{{- end -}}

{{- include "tailrace.checkAuthorities" . }}
{{- if .Values.tls.certManager.enabled }}
{{- $name := include "tailrace.name" . }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "tailrace.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "tailrace.metadata" (list . "-ca") | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h
  # With a new key, nodes would reject each other until all certificates were renewed.
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-self-signed, kind: Issuer }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "tailrace.metadata" (list . "-ca") | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-ca }
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "tailrace.metadata" (list . "-server") | nindent 2 }}
spec:
  secretName: {{ $name }}-server
  commonName: {{ $name }}
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ include "tailrace.clientHost" . }}
    - "*.{{ include "tailrace.peersHost" . }}"
    - localhost
    {{- range .Values.tls.certManager.dnsNames | default list | compact }}
    - {{ quote . }}
    {{- end }}
  {{- with .Values.tls.certManager.ipAddresses | default list | compact }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, server auth]
  {{- include "tailrace.certificateTerms" . | nindent 2 }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "tailrace.metadata" (list . "-peer") | nindent 2 }}
spec:
  secretName: {{ $name }}-peer
  commonName: {{ $name }}-peer
  # All pods of a StatefulSet mount the same secret.
  uris: ["tailrace://node/*"]
  usages: [digital signature, server auth, client auth]
  {{- include "tailrace.certificateTerms" . | nindent 2 }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "tailrace.metadata" (list . "-admin") | nindent 2 }}
spec:
  secretName: {{ include "tailrace.adminSecret" . | quote }}
  commonName: admin
  uris: ["tailrace://role/admin"]
  usages: [digital signature, client auth]
  {{- include "tailrace.certificateTerms" . | nindent 2 }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "tailrace.metadata" (list . "-metrics") | nindent 2 }}
spec:
  secretName: {{ include "tailrace.metricsSecret" . | quote }}
  commonName: prometheus
  usages: [digital signature, client auth]
  {{- include "tailrace.certificateTerms" . | nindent 2 }}
{{- end }}
{{- end }}
