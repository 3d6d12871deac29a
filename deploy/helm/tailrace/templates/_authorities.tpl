{{/* The secret with the nodes' peer certificate and its authority. */}}
{{- define "tailrace.peerSecret" -}}
{{- if .Values.tls.certManager.enabled -}}
{{ include "tailrace.name" . }}-peer
{{- else -}}
{{ .Values.tls.secretName | default (printf "%s-certs" (include "tailrace.name" .)) }}
{{- end -}}
{{- end -}}

{{/* In a projected volume, ca.crt is either a source of its own, or an item of the secret. */}}
{{- define "tailrace.caSource" -}}
{{- with .Values.tls.caConfigMapName -}}
- configMap: { name: {{ quote . }}, items: [{ key: ca.crt, path: ca.crt }] }
{{- end -}}
{{- end -}}

{{- define "tailrace.caItem" -}}
{{- if not .Values.tls.caConfigMapName -}}
- { key: ca.crt, path: ca.crt }
{{- end -}}
{{- end -}}

{{/*
A new pod that shares no authority with the others never becomes ready. This check reads the ready pods, not the StatefulSet, so
that an unfinished rollout counts, and a stranded pod doesn't block the way back.
*/}}
{{- define "tailrace.checkAuthorities" -}}
{{- $name := include "tailrace.name" . -}}
{{- range $ordinal := until (int (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name))) -}}
  {{- $running := dict "pod" (printf "%s-%d" $name $ordinal) "secret" "" "configMap" "" -}}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace $running.pod -}}
  {{- $_ := set $running "created" (dig "metadata" "creationTimestamp" "" $pod) -}}
  {{- range dig "spec" "volumes" list $pod -}}
    {{- if eq .name "certs" -}}
      {{- /* The last secret has the peer certificate. */ -}}
      {{- range .projected.sources -}}
        {{- range $kind, $source := . }}{{ $_ := set $running $kind $source.name }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- /* In maintenance, a pod has no ports. */ -}}
  {{- $runsNode := false -}}
  {{- range dig "spec" "containers" list $pod }}{{ if and (eq .name "tailrace") .ports }}{{ $runsNode = true }}{{ end }}{{ end -}}
  {{- range dig "status" "conditions" list $pod -}}
    {{- if and (eq .type "Ready") (eq .status "True") $running.secret $runsNode -}}
      {{- include "tailrace.checkTrust" (list $ $running) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list $ RUNNING): the name and creation time of a pod, and the secret and ConfigMap that it has mounted. */}}
{{- define "tailrace.checkTrust" -}}
{{- $root := first . -}}
{{- $running := last . -}}
{{- $tls := $root.Values.tls -}}
{{- $namespace := $root.Release.Namespace -}}
{{- $hint := "Follow \"Change the issuer\" in docs/reference/kubernetes.md, and let each rollout finish." -}}

{{- /* The secret with the new pods' authority. Empty for an issuer whose authority Helm can't read, such as Vault. */ -}}
{{- $source := include "tailrace.peerSecret" $root -}}
{{- if $tls.certManager.enabled -}}
  {{- $name := ($tls.certManager.issuerRef).name | default (printf "%s-ca" (include "tailrace.name" $root)) -}}
  {{- $kind := ($tls.certManager.issuerRef).kind | default "Issuer" -}}
  {{- $group := ($tls.certManager.issuerRef).group | default "cert-manager.io" -}}
  {{- $issued := dig "metadata" "annotations" dict (lookup "v1" "Secret" $namespace $source) -}}
  {{- $issuedKind := get $issued "cert-manager.io/issuer-kind" | default "Issuer" -}}
  {{- if or (ne $name (get $issued "cert-manager.io/issuer-name")) (ne $kind $issuedKind) -}}
    {{- if not $tls.certManager.issuerRef -}}
      {{- $source = $name -}}
    {{- else if and (eq $kind "Issuer") (eq $group "cert-manager.io") -}}
      {{- $issuer := lookup "cert-manager.io/v1" "Issuer" $namespace $name -}}
      {{- if not $issuer }}{{ fail (printf "Cannot change tls: the Issuer %s doesn't exist. Create it first." $name) }}{{ end -}}
      {{- $source = dig "spec" "ca" "secretName" "" $issuer -}}
    {{- else -}}
      {{- $source = "" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if or (ne $source $running.secret) (ne ($tls.caConfigMapName | default "") $running.configMap) -}}
  {{- $old := include "tailrace.authoritiesIn" (list $namespace "Secret" $running.secret) | fromJsonArray -}}
  {{- $new := include "tailrace.authoritiesIn" (list $namespace "Secret" $source) | fromJsonArray -}}
  {{- $oldTrusts := include "tailrace.authoritiesIn" (list $namespace "ConfigMap" $running.configMap) | fromJsonArray | default $old -}}
  {{- $newTrusts := include "tailrace.authoritiesIn" (list $namespace "ConfigMap" $tls.caConfigMapName) | fromJsonArray -}}
  {{- if not $tls.caConfigMapName }}{{ $newTrusts = $new }}{{ end -}}
  {{- /* An unreadable authority is assumed to be in the ConfigMap. A secret that doesn't exist yet can't be. */ -}}
  {{- $isTrusted := ternary $running.configMap $new (empty $source) -}}
  {{- /* If the pod's secret was deleted, there is nothing to compare, and the user must be able to name another. */ -}}
  {{- range $new }}{{ if and $oldTrusts (not (has . $oldTrusts)) }}{{ $isTrusted = false }}{{ end }}{{ end -}}
  {{- if not $isTrusted -}}
    {{- fail (printf "Cannot change tls: %s doesn't trust the authority of the new certificates. %s" $running.pod $hint) -}}
  {{- end -}}
  {{- /* The kubelet updates a mounted secret a minute or two late. Until then, the pod presents its previous certificate. */ -}}
  {{- if and $running.configMap (ne ($tls.caConfigMapName | default "") $running.configMap) -}}
    {{- $recently := dateInZone "2006-01-02T15:04:05Z" (now | dateModify "-3m") "UTC" -}}
    {{- range dig "metadata" "managedFields" list (lookup "v1" "Secret" $namespace $running.secret) -}}
      {{- if and .time (gt .time $recently) (gt .time $running.created) -}}
        {{- fail (printf "Cannot change tls: %s may not have loaded its new certificate yet. Try again in 3 minutes." $running.pod) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- range $old -}}
    {{- if not (has . $newTrusts) -}}
      {{- fail (printf "Cannot change tls: new pods wouldn't trust the authority of %s. %s" $running.pod $hint) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list NAMESPACE KIND NAME). Returns a JSON list of certificates, which is empty without such an object. */}}
{{- define "tailrace.authoritiesIn" -}}
{{- $pem := "" -}}
{{- if last . -}}
  {{- $data := dig "data" dict (lookup "v1" (index . 1) (first .) (last .)) -}}
  {{- $pem = get $data "ca.crt" -}}
  {{- /* The secret of a CA issuer may have only tls.crt. */ -}}
  {{- if eq (index . 1) "Secret" }}{{ $pem = $pem | default (get $data "tls.crt") | b64dec }}{{ end -}}
{{- end -}}
{{- regexFindAll "BEGINCERTIFICATE-----[^-]+" (nospace $pem) -1 | default list | toJson -}}
{{- end -}}
