{{/* The names and labels that the objects share. A pod's name must fit into a label together with a revision hash. */}}

{{- define "floe.name" -}}
{{- $name := contains "floe" .Release.Name | ternary .Release.Name (printf "%s-floe" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) -}}
{{- fail (printf "the release name gives the name %q, which must start with a letter and have at most 45 letters, digits and hyphens" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "floe.domain" -}}
{{ include "floe.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The DNS name that clients bootstrap from. */}}
{{- define "floe.bootstrapHost" -}}
{{ include "floe.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "floe.selector" -}}
app.kubernetes.io/name: floe
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "floe.labels" -}}
{{ include "floe.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}
