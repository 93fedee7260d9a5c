{{/*
The node's settings, as environment variables, so that Kubernetes restarts the pods when one changes.

Invariants:
- All pods have the same settings. A node expands {host} and {ordinal} from its host name.
- No setting depends on `replicas`, so scaling restarts no pod.
*/}}

{{/* Not empty if the schema registry has a listener. With `helm upgrade --reuse-values`, an older release has no such value. */}}
{{- define "floe.hasRegistry" -}}
{{- if (.Values.schemaRegistry | default dict).enabled }}true{{ end -}}
{{- end -}}

{{/* The settings that the chart's objects depend on. */}}
{{- define "floe.managedSettings" -}}
{{- $name := include "floe.name" . -}}
{{- $domain := include "floe.domain" . -}}
{{- $any := eq (toString .Values.bindAddress) "::" | ternary "[::]" "0.0.0.0" -}}
{{- $seeds := list -}}
{{- range $ordinal := until (int .Values.seedNodes) -}}
{{- $seeds = append $seeds (printf "%d@%s-%d.%s:9292" (add1 $ordinal) $name $ordinal $domain) -}}
{{- end -}}
node.from_host_name: true
cluster.seeds: {{ join "," $seeds | quote }}
storage.data_dir: /var/lib/floe
access.closed: {{ .Values.access.closed }}
{{- range $listener, $port := dict "kafka" 9092 "client" 9192 "peer" 9292 "http" 9392 }}
listeners.{{ $listener }}: "{{ $any }}:{{ $port }}"
listeners.{{ $listener }}_advertised: "{host}.{{ $domain }}:{{ $port }}"
{{- end }}
{{- if include "floe.hasRegistry" . }}
listeners.schemas: "{{ $any }}:8081"
{{- end }}
{{- if .Values.tls.secretName }}
tls.cert: /etc/floe/tls/tls.crt
tls.key: /etc/floe/tls/tls.key
tls.ca: /etc/floe/tls/ca.crt
{{- end }}
{{- if .Values.access.firstUserSecretName }}
access.first_user_file: /etc/floe/first-user/user
{{- end }}
{{- include "floe.remoteSettings" . }}
{{- with .Values.external }}
{{- if .enabled }}
listeners.external.kafka: "{{ $any }}:9094"
listeners.external.client: "{{ $any }}:9194"
listeners.external.authentication: {{ join "," .authentication | default "any" | quote }}
{{- if eq .type "LoadBalancer" }}
listeners.external.kafka_advertised: "{{ .host }}:9094"
listeners.external.client_advertised: "{{ .host }}:9194"
{{- else }}
listeners.external.kafka_advertised: {{ printf "%s:{%d+ordinal}" (.host | default "$(HOST_IP)") (int .kafkaNodePort) | quote }}
listeners.external.client_advertised: {{ printf "%s:{%d+ordinal}" (.host | default "$(HOST_IP)") (int .clientNodePort) | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The settings that `settings` may override. */}}
{{- define "floe.defaultSettings" -}}
{{- $name := include "floe.name" . -}}
cluster.name: {{ $name | quote }}
node.rack: "$(RACK)"
http.hosts: "{{ $name }},{{ $name }}.{{ .Release.Namespace }},{{ $name }}.{{ .Release.Namespace }}.svc,{{ include "floe.bootstrapHost" . }}"
{{- end -}}

{{/* The value of cluster.bootstrap. An existing release keeps its value, because older images refuse the setting. */}}
{{- define "floe.bootstrap" -}}
{{- $mode := "manual" -}}
{{- with and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "floe.name" .)) -}}
{{- $mode = "auto" -}}
{{- range .spec.template.spec.containers -}}
{{- range .env -}}
{{- if eq .name "FLOE_CLUSTER__BOOTSTRAP" -}}
{{- $mode = .value -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- get .Values.settings "cluster.bootstrap" | default $mode -}}
{{- end -}}

{{- define "floe.env" -}}
{{- $managed := include "floe.managedSettings" . | fromYaml -}}
{{- $settings := include "floe.defaultSettings" . | fromYaml -}}
{{- range $key, $value := .Values.settings -}}
{{- if or (hasKey $managed $key) (has $key (list "node.id" "node.host_name")) -}}
{{- fail (printf "settings cannot contain %s, because the chart sets it" $key) -}}
{{- end -}}
{{- if or (kindIs "map" $value) (not (regexMatch "^(chaos|[a-z0-9_]+(\\.[a-z0-9_]+)+)$" $key)) -}}
{{- fail (printf "settings.%s is not a whole key: write `topics.auto_create: false` on one line, and escape the dot for --set" $key) -}}
{{- end -}}
{{- /* YAML reads an unquoted `off` as false. */ -}}
{{- if and (kindIs "bool" $value) (regexMatch "^(tls\\.(kafka|client|http|peer)|listeners\\.[^.]+\\.tls|log\\.level)$" $key) -}}
{{- if $value -}}
{{- fail (printf "settings.%s is not a boolean: see its values in docs/configuration.md" $key) -}}
{{- end -}}
{{- $value = "off" -}}
{{- end -}}
{{- /* In Helm, null removes a value that an earlier values file has set. */ -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := $managed -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- $_ := set $settings "cluster.bootstrap" (include "floe.bootstrap" .) -}}
{{- if eq (get $settings "cluster.bootstrap") "auto" -}}
{{- $_ := unset $settings "cluster.bootstrap" -}}
{{- end -}}
- name: HOST_IP
  valueFrom:
    fieldRef:
      fieldPath: status.hostIP
- name: RACK
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ .Values.spread.rackLabel }}']
{{- range $key, $value := $settings }}
- name: FLOE_{{ $key | replace "." "__" | upper }}
  {{- if kindIs "slice" $value }}
  value: {{ join "," $value | quote }}
  {{- else if kindIs "float64" $value }}
  {{- /* Helm would print a large number with an exponent. */}}
  value: {{ toJson $value | quote }}
  {{- else }}
  value: {{ toString $value | quote }}
  {{- end }}
{{- end }}
{{- end -}}
