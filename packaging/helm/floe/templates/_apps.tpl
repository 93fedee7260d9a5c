{{/* The parts of apps.yaml. With `helm upgrade --reuse-values`, an older release has only those values of `apps` that the command sets. */}}

{{/* These labels differ from the nodes', so that no Service or disruption budget selects both. */}}
{{- define "floe.appsSelector" -}}
app.kubernetes.io/name: floe-apps
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "floe.appsMetadata" -}}
name: {{ include "floe.name" . }}-apps
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "floe.labels" . | nindent 2 }}
{{- end -}}

{{- define "floe.appsChecks" -}}
{{- $apps := .Values.apps -}}
{{- if not $apps.topics -}}
{{- fail "apps.topics must name the topics that phones and browsers may use" -}}
{{- end -}}
{{- if eq (empty $apps.keysSecretName) (empty (get ($apps.settings | default dict) "oauth.jwks_url")) -}}
{{- fail "apps.enabled requires either apps.keysSecretName or oauth.jwks_url in apps.settings" -}}
{{- end -}}
{{- if and .Values.access.closed (not $apps.userSecretName) -}}
{{- fail "apps.userSecretName is required with access.closed, because the app servers connect as a user" -}}
{{- end -}}
{{- if and (ne (($apps.service).type | default "ClusterIP") "ClusterIP") (not $apps.tlsSecretName) (not $apps.behindProxy) -}}
{{- fail "apps.service.type would expose tokens without TLS: set apps.tlsSecretName, or apps.behindProxy if the load balancer provides TLS" -}}
{{- end -}}
{{- end -}}

{{/* apps.toml. The values are written as JSON, because `toToml` turns integers into floats. */}}
{{- define "floe.appsConfig" -}}
{{- $apps := .Values.apps -}}
{{- $host := eq (toString .Values.bindAddress) "::" | ternary "[::]" "0.0.0.0" -}}
{{- $settings := dict "listen" (printf "%s:9792" $host) "private_listen" (printf "%s:9793" $host) -}}
{{- $_ := set $settings "origins" ($apps.origins | default list) -}}
{{- $_ = set $settings "behind_proxy" (or $apps.behindProxy (not $apps.tlsSecretName)) -}}
{{- if $apps.keysSecretName -}}
{{- $_ = set $settings "oauth.jwks_file" "/etc/floe/keys/keys.json" -}}
{{- end -}}
{{- if $apps.tlsSecretName -}}
{{- $_ = set $settings "tls.cert" "/etc/floe/tls/tls.crt" -}}
{{- $_ = set $settings "tls.key" "/etc/floe/tls/tls.key" -}}
{{- end -}}

{{- range $key, $value := $apps.settings -}}
{{- if hasKey $settings $key -}}
{{- fail (printf "apps.settings must not contain %s, because the chart sets it" $key) -}}
{{- end -}}
{{- $_ = set $settings $key $value -}}
{{- end -}}

{{- range $key, $value := $settings }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- range $topic, $options := $apps.topics }}
[topics.{{ quote $topic }}]
{{- range $key, $value := $options }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
