{{/* What the chart concludes from the objects that already exist. `helm template` sees none. */}}

{{/*
Sets `.Release.floe` to what an upgrade finds. It looks only once, so that all templates agree even if a pod becomes ready meanwhile.

- `nodes` is the StatefulSet, and `isDown` means that it is missing or has no ready pod. Only then are the other fields set.
- `job` is the Job that creates the cluster, and `restoreJob` the one that restores it.
- `hasFailed` means that the installation is incomplete: that Job has not succeeded, or there are neither pods nor the Job.
- `claims` are the volume claims of such an installation.
*/}}
{{- define "floe.inspect" -}}
{{- if not (hasKey .Release "floe") -}}
{{- $found := dict -}}
{{- $_ := set .Release "floe" $found -}}
{{- if .Release.IsUpgrade -}}
{{- $name := include "floe.name" . -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $_ = set $found "nodes" $nodes -}}

{{- /* An API server returns a list even if it is empty, unlike `helm template`. */ -}}
{{- if and (not ($nodes.status).readyReplicas) (or $nodes (lookup "apps/v1" "StatefulSet" .Release.Namespace "")) -}}
{{- $_ = set $found "isDown" true -}}
{{- $_ = set $found "restoreJob" (lookup "batch/v1" "Job" .Release.Namespace (printf "%s-restore" $name)) -}}
{{- end -}}

{{- if and $found.isDown (ne (toString .Values.initJob) "false") -}}
{{- $job := lookup "batch/v1" "Job" .Release.Namespace (printf "%s-init" $name) -}}
{{- $lacksPods := or (not $nodes) (and ($nodes.spec).replicas (not ($nodes.status).replicas)) -}}
{{- $_ = set $found "job" $job -}}
{{- $_ = set $found "hasFailed" (and (or $job $lacksPods) (not ($job.status).succeeded)) -}}
{{- end -}}

{{- if $found.hasFailed -}}
{{- $claims := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if regexMatch (printf "^data-%s-[0-9]+$" $name) .metadata.name -}}
{{- $claims = append $claims . -}}
{{- end -}}
{{- end -}}
{{- $_ = set $found "claims" $claims -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the values ask for the Job that creates the cluster. */}}
{{- define "floe.wantsInit" -}}
{{- $restores := or (.Values.restore).enabled (.Values.restore).cluster -}}
{{- $isManual := eq (include "floe.bootstrap" .) "manual" -}}
{{- if and (ne (toString .Values.initJob) "false") (gt (int .Values.replicas) 0) (not $restores) $isManual }}true{{ end -}}
{{- end -}}

{{/*
Not empty if this installation or upgrade runs `floe cluster init`. Somebody may have created the cluster by hand, and the command asks
only the seeds whether one exists. An upgrade therefore runs it only if no other node has a volume.
*/}}
{{- define "floe.runsInit" -}}
{{- include "floe.inspect" . -}}
{{- $isSafe := or .Release.IsInstall .Release.floe.hasFailed -}}
{{- range .Release.floe.claims -}}
{{- if ge (regexFind "[0-9]+$" .metadata.name | atoi) (int $.Values.seedNodes) -}}
{{- $isSafe = false -}}
{{- end -}}
{{- end -}}
{{- if and $isSafe (include "floe.wantsInit" .) }}true{{ end -}}
{{- end -}}

{{/* The names of the claims of a failed installation that lack the size in the values, or the class if they name one. */}}
{{- define "floe.differingClaims" -}}
{{- include "floe.inspect" . -}}
{{- $storage := .Values.storage -}}
{{- $names := list -}}
{{- range .Release.floe.claims -}}
{{- $hasClass := or (not $storage.className) (eq (toString .spec.storageClassName) $storage.className) -}}
{{- $hasSize := eq (include "floe.mebibytes" .spec.resources.requests.storage) (include "floe.mebibytes" $storage.size) -}}
{{- if not (or .metadata.deletionTimestamp (and $hasClass $hasSize)) -}}
{{- $names = append $names .metadata.name -}}
{{- end -}}
{{- end -}}
{{- join " " $names -}}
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
