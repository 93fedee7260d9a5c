{{/* What the chart concludes from the objects that already exist. `helm template` sees none. */}}

{{/*
Not empty if this upgrade follows a failed installation: the Job has not succeeded, and no pod is ready. The result is kept in
`.Release`, so that all templates agree even if a pod becomes ready meanwhile.
*/}}
{{- define "floe.hasFailedToInstall" -}}
{{- if not (hasKey .Release "floeHasFailed") -}}
{{- $hasFailed := false -}}
{{- if and .Release.IsUpgrade (ne (toString .Values.initJob) "false") -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "floe.name" .) -}}
{{- if and $nodes (not ($nodes.status).readyReplicas) -}}
{{- $job := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-init" (include "floe.name" .)) -}}
{{- $hasFailed = and $job (not ($job.status).succeeded) -}}
{{- end -}}
{{- end -}}
{{- $_ := set .Release "floeHasFailed" $hasFailed -}}
{{- end -}}
{{- if .Release.floeHasFailed }}true{{ end -}}
{{- end -}}

{{/*
Not empty if this upgrade runs `floe cluster init` again. Somebody may have created the cluster by hand, and the command asks only the
seeds whether one exists. It is therefore repeated only if there has been no other node.
*/}}
{{- define "floe.repeatsInit" -}}
{{- if include "floe.hasFailedToInstall" . -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "floe.name" .) -}}
{{- if le (int $nodes.spec.replicas) (int .Values.seedNodes) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* The addresses of the pods that an uninstalled release has left, as a YAML list. An orphaned pod keeps running, and is adopted. */}}
{{- define "floe.oldPodAddresses" -}}
{{- $name := include "floe.name" . -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
{{- $isEnding := or $pod.metadata.deletionTimestamp (not $nodes) -}}
{{- range $pod.metadata.ownerReferences -}}
{{- if and (eq .kind "StatefulSet") (eq .name $name) $isEnding $pod.status.podIP }}
- {{ printf (contains ":" $pod.status.podIP | ternary "[%s]:9192" "%s:9192") $pod.status.podIP | quote }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
