{{/* The name of a CronJob has at most 52 characters, and ours ends with "-backup". */}}
{{- define "tailrace.name" -}}
{{- $name := ternary .Release.Name (printf "%s-tailrace" .Release.Name) (contains "tailrace" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{- define "tailrace.clientHost" -}}
{{ include "tailrace.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "tailrace.clientUrl" -}}
https://{{ include "tailrace.clientHost" . }}:{{ .Values.service.port }}
{{- end -}}

{{- define "tailrace.peersHost" -}}
{{ include "tailrace.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Takes (list $ COUNT). The URLs of the first pods, separated by spaces. They also work while a pod is not ready. */}}
{{- define "tailrace.podUrls" -}}
{{- $root := first . -}}
{{- range $ordinal := until (int (last .)) -}}
{{ if $ordinal }} {{ end }}https://{{ include "tailrace.name" $root }}-{{ $ordinal }}.{{ include "tailrace.peersHost" $root }}:8400
{{- end -}}
{{- end -}}

{{- define "tailrace.adminSecret" -}}
{{ .Values.admin.secretName | default (printf "%s-admin" (include "tailrace.name" .)) }}
{{- end -}}

{{- define "tailrace.metricsSecret" -}}
{{ .Values.serviceMonitor.secretName | default (printf "%s-metrics" (include "tailrace.name" .)) }}
{{- end -}}

{{/* Selects all pods of the release. Selectors and claim templates are immutable, so these labels have no version. */}}
{{- define "tailrace.releaseLabels" -}}
app.kubernetes.io/name: tailrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "tailrace.nodeLabels" -}}
{{ include "tailrace.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "tailrace.labels" -}}
{{ include "tailrace.releaseLabels" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Takes (list $ SUFFIX). */}}
{{- define "tailrace.metadata" -}}
{{- $root := first . -}}
name: {{ include "tailrace.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "tailrace.labels" $root | nindent 2 }}
{{- end -}}

{{/* Settings of all pods. With "tailrace.containerSecurity", they meet the restricted pod security standard. */}}
{{- define "tailrace.pod" -}}
automountServiceAccountToken: false
# Service links are variables such as TAILRACE_PORT, and tailrace reads its flags from variables with that prefix.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.image.pullSecrets | default list | compact }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with without (.Values.tolerations | default list) "" }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "tailrace.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
terminationMessagePolicy: FallbackToLogsOnError
{{- end -}}

{{- define "tailrace.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "tailrace.containerSecurity" . }}
{{- end -}}

{{/* As process 1, sleep alone would ignore SIGTERM. */}}
{{- define "tailrace.idleCommand" -}}
command: [sh, -c, "trap 'exit 0' TERM; sleep 2147483647 & wait"]
{{- end -}}

{{/* The container and the volume of a pod that calls the cluster as its administrator. */}}
{{- define "tailrace.adminContainer" -}}
{{ include "tailrace.container" . }}
env:
  # The Service has only ready pods. All possible pods follow it, so that a change of replicas doesn't replace this pod.
  - name: TAILRACE_SERVER
    value: {{ include "tailrace.clientUrl" . }},{{ include "tailrace.podUrls" (list . 7) | replace " " "," }}
  - { name: TAILRACE_CA, value: /certs/ca.crt }
  - { name: TAILRACE_CERT, value: /certs/tls.crt }
  - { name: TAILRACE_KEY, value: /certs/tls.key }
  # No node runs here. With the image's address, doctor would warn of an open port.
  - { name: TAILRACE_LISTEN, value: "127.0.0.1:8400" }
  {{- include "tailrace.extraCaVariable" . | nindent 2 }}
volumeMounts:
  - { name: certs, mountPath: /certs, readOnly: true }
  {{- include "tailrace.extraCaMount" . | nindent 2 }}
{{- end -}}

{{- define "tailrace.adminVolumes" -}}
volumes:
  - name: certs
    projected:
      defaultMode: 288 # 0440
      sources:
        {{- include "tailrace.caSource" . | nindent 8 }}
        - secret:
            name: {{ include "tailrace.adminSecret" . | quote }}
            items:
              {{- include "tailrace.caItem" . | nindent 14 }}
              - { key: tls.crt, path: tls.crt }
              - { key: tls.key, path: tls.key }
  {{- include "tailrace.extraCaVolume" . | nindent 2 }}
{{- end -}}

{{/* The three list items that add extraCa to a container. An upgrade with --reuse-values may lack the key. */}}
{{- define "tailrace.extraCaVariable" -}}
{{- if (.Values.extraCa).configMapName -}}
- { name: NODE_EXTRA_CA_CERTS, value: /extra-ca/ca.crt }
{{- end -}}
{{- end -}}

{{- define "tailrace.extraCaMount" -}}
{{- if (.Values.extraCa).configMapName -}}
- { name: extra-ca, mountPath: /extra-ca, readOnly: true }
{{- end -}}
{{- end -}}

{{- define "tailrace.extraCaVolume" -}}
{{- if (.Values.extraCa).configMapName -}}
- name: extra-ca
  projected:
    sources:
      - configMap:
          name: {{ quote .Values.extraCa.configMapName }}
          items:
            - { key: {{ .Values.extraCa.key | default "ca.crt" | quote }}, path: ca.crt }
{{- end -}}
{{- end -}}

{{/* Checks that the schema can't express, or for which it can't give a helpful error message. */}}
{{- define "tailrace.check" -}}
{{- $own := list "data" "listen" "node-id" "peer-listen" "seeds" "bootstrap-expect" "voters-wanted" "region" "role" -}}
{{- $own = concat $own (list "advertise-peer" "advertise-api" "shutdown-grace" "push-key" "push-allow" "archive") -}}
{{- $own = concat $own (list "tls-cert" "tls-key" "client-ca" "peer-cert" "peer-key" "peer-ca") -}}
{{- if and ((.Values.push).allow | default list | compact) (not (.Values.push).secretName) -}}
  {{- fail "Cannot use push.allow: push is off without a key. Set push.secretName." -}}
{{- end -}}
{{- with .Values.archive -}}
  {{- if and .location .claimName -}}
    {{- fail "Cannot use both archive.location and archive.claimName: a cluster has one archive. Remove one of them." -}}
  {{- end -}}
  {{- if and (not .location) (or .endpoint .region .credentialsSecretName) -}}
    {{- fail "Cannot use the endpoint, region or credentials of the archive without a bucket. Set archive.location." -}}
  {{- end -}}
{{- end -}}
{{- range $flag, $_ := .Values.settings -}}
  {{- if has $flag $own -}}
    {{- fail (printf "Cannot use settings.%s: the chart sets this flag from its other values. Remove it." $flag) -}}
  {{- end -}}
{{- end -}}
{{- $name := include "tailrace.name" . -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" $name) -}}
  {{- fail (printf "Cannot name a Service %s. Set fullnameOverride to a name of a-z, 0-9 and -, which begins with a letter." $name) -}}
{{- end -}}
{{- range dig "items" list (lookup "apps/v1" "StatefulSet" .Release.Namespace "") -}}
  {{- $labels := .metadata.labels | default dict -}}
  {{- $isOurs := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/name") "tailrace") -}}
  {{- if and $isOurs (ne .metadata.name $name) -}}
    {{- fail (printf "Cannot rename %s to %s: that would be another cluster, with empty volumes. Keep fullnameOverride as it was." .metadata.name $name) -}}
  {{- end -}}
{{- end -}}
{{- $removed := .Values.removedNodes | default list -}}
{{- /* A running node that stays in removedNodes would be exempt from the check below forever. */ -}}
{{- range $ordinal := until (int .Values.replicas) -}}
  {{- if has (printf "%s-%d" $name $ordinal) $removed -}}
    {{- fail (printf "Cannot run %s-%d, which is in removedNodes. Take it out of that list." $name $ordinal) -}}
  {{- end -}}
{{- end -}}
{{- /* Kubernetes stops all surplus pods at once, whatever the disruption budget says. */ -}}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- range $ordinal := untilStep (int .Values.replicas) (int $running) 1 -}}
  {{- $node := printf "%s-%d" $name $ordinal -}}
  {{- if not (has $node $removed) -}}
    {{- fail (printf "Cannot stop %s: streams may lose their majority. Run \"tailrace cluster remove %s\", wait until it holds no streams, and add it to removedNodes." $node $node) -}}
  {{- end -}}
{{- end -}}
{{- $kept := include "tailrace.keptReplicas" . | int -}}
{{- range $ordinal := untilStep (int .Values.replicas) $kept 1 -}}
  {{- $node := printf "%s-%d" $name $ordinal -}}
  {{- if not (has $node $removed) -}}
    {{- fail (printf "Cannot start without %s: the volumes data-%s-N belong to a cluster of %d nodes, whose streams may lose their majority. Set replicas=%d, and shrink the cluster afterwards. If \"tailrace cluster remove\" has already moved all streams off %s, add it to removedNodes." $node $name $kept $kept $node) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
The size of the cluster on the release's existing volumes, or 0 if there are none. Removed nodes leave their claims behind, so the
claims decide only if the ConfigMap is missing.
*/}}
{{- define "tailrace.keptReplicas" -}}
{{- $name := include "tailrace.name" . -}}
{{- $size := 0 -}}
{{- range $ordinal, $leastSize := list 1 3 3 5 5 7 7 -}}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $ordinal) -}}
  {{- if and $claim (not ($claim.metadata).deletionTimestamp) -}}
    {{- $size = $leastSize -}}
  {{- end -}}
{{- end -}}
{{- if $size -}}
  {{- $size = dig "data" "replicas" $size (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-size" $name)) -}}
{{- end -}}
{{- $size -}}
{{- end -}}
