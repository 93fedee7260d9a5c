{{/* Refuses combinations of values that are valid individually but cannot work together. */}}

{{- define "floe.checks" -}}
{{- $replicas := int .Values.replicas -}}
{{- if not (and .Values.image.repository .Values.image.tag) -}}
{{- fail "image.repository and image.tag are required: build the image with docker build, and push it to your registry" -}}
{{- end -}}
{{- if and (gt $replicas 0) (lt $replicas (int .Values.seedNodes)) -}}
{{- fail (printf "replicas is %d, but a cluster needs all of its %d seed nodes; for a new single-node cluster, set seedNodes=1" $replicas (int .Values.seedNodes)) -}}
{{- end -}}
{{- if and .Values.access.closed (not .Values.tls.secretName) -}}
{{- fail "access.closed requires tls.secretName, because nodes authenticate each other by certificate" -}}
{{- end -}}
{{- if and .Values.podMonitor.enabled .Values.access.closed (not .Values.podMonitor.basicAuthSecretName) -}}
{{- fail "podMonitor.basicAuthSecretName is required with access.closed, because /metrics then requires authentication" -}}
{{- end -}}
{{- if and .Values.podMonitor.basicAuthSecretName (not .Values.tls.secretName) -}}
{{- fail "podMonitor.basicAuthSecretName requires tls.secretName, because a node accepts passwords only over HTTPS" -}}
{{- end -}}
{{- include "floe.memoryChecks" . -}}
{{- include "floe.remoteChecks" . -}}
{{- include "floe.restoreChecks" . -}}
{{- if .Values.external.enabled -}}
{{- include "floe.externalChecks" . -}}
{{- end -}}
{{- end -}}

{{/* Refuses an upgrade that cannot correct a failed installation. A note would not do, because `--wait` prints none when it times out. */}}
{{- define "floe.correctionChecks" -}}
{{- $found := .Release.floe -}}
{{- $uninstall := printf "helm -n %s uninstall %s" .Release.Namespace .Release.Name -}}

{{- if and $found.nodes $found.claims -}}
{{- $old := (first $found.nodes.spec.volumeClaimTemplates).spec -}}
{{- $keepsClass := eq ($old.storageClassName | default "") (.Values.storage.className | default "") -}}
{{- $keepsSize := eq (include "floe.mebibytes" $old.resources.requests.storage) (include "floe.mebibytes" .Values.storage.size) -}}
{{- if not (and $keepsClass $keepsSize) -}}
{{- $delete := printf "kubectl -n %s delete pvc" .Release.Namespace -}}
{{- range $found.claims -}}
{{- $delete = printf "%s %s" $delete .metadata.name -}}
{{- end -}}
{{- fail (printf "storage cannot change, because the volume claims exist already. If they hold no data that you need, run `%s` and `%s`, and install again" $uninstall $delete) -}}
{{- end -}}
{{- end -}}

{{- if and $found.job (include "floe.wantsInit" .) (not (include "floe.runsInit" .)) -}}
{{- fail (printf "the installation has not completed, and an upgrade cannot create the cluster, because a node that is no seed may have one. If the cluster has never run, run `%s`, and install again. Otherwise, upgrade with --set initJob=false and without --wait, and follow the notes" $uninstall) -}}
{{- end -}}
{{- end -}}

{{- define "floe.externalChecks" -}}
{{- $external := .Values.external -}}
{{- if not (or .Values.access.closed $external.authentication) -}}
{{- fail "external.enabled would expose a cluster that accepts any client: set access.closed, or list the accepted methods in external.authentication" -}}
{{- end -}}
{{- include "floe.methodChecks" . -}}
{{- if or (eq $external.host "0.0.0.0") (regexMatch "^[0-9]+$" $external.host) -}}
{{- fail (printf "external.host is %s, but it must be a host name or IP address that clients can reach" $external.host) -}}
{{- end -}}
{{- if eq $external.type "LoadBalancer" -}}
{{- if not (contains "{ordinal}" $external.host) -}}
{{- fail "external.host must contain {ordinal} with the type LoadBalancer, because each node needs its own address" -}}
{{- end -}}
{{- else -}}
{{- if $external.loadBalancerSourceRanges -}}
{{- fail "external.loadBalancerSourceRanges requires the type LoadBalancer, because a node port accepts clients from any address" -}}
{{- end -}}
{{- if and .Values.tls.secretName (not $external.host) -}}
{{- fail "external.host is required with tls.secretName, because the certificate must cover the advertised host" -}}
{{- end -}}
{{- if and (eq (toString .Values.bindAddress) "::") (not $external.host) -}}
{{- fail "external.host is required with the bindAddress ::, because the address of a Kubernetes node can be advertised only for IPv4" -}}
{{- end -}}
{{- $distance := sub (max $external.kafkaNodePort $external.clientNodePort) (min $external.kafkaNodePort $external.clientNodePort) -}}
{{- if lt $distance (int64 .Values.replicas) -}}
{{- fail "external.kafkaNodePort and external.clientNodePort must differ by at least the number of replicas, because each pod adds its ordinal" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A node refuses to start with an authentication method that it cannot offer. */}}
{{- define "floe.methodChecks" -}}
{{- range $method := .Values.external.authentication -}}
{{- if and (has $method (list "plain" "certificate")) (not (or $.Values.tls.secretName (get $.Values.settings "tls.cert"))) -}}
{{- fail (printf "the method %s in external.authentication requires tls.secretName" $method) -}}
{{- end -}}
{{- if and (eq $method "oauthbearer") (not (get $.Values.settings "oauth.issuer")) -}}
{{- fail "the method oauthbearer in external.authentication requires oauth.issuer in settings" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.access.closed (eq (uniq .Values.external.authentication | join ",") "anonymous") -}}
{{- fail "external.authentication needs another method than anonymous, because access.closed refuses anonymous clients" -}}
{{- end -}}
{{- end -}}
