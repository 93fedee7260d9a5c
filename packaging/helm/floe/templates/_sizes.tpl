{{/* Finds a memory limit or a volume that is too small. The chart's tests compare the sizes with the node's settings. */}}

{{/* A Kubernetes quantity in MiB. It is empty for a missing quantity, and for forms such as 1e9. */}}
{{- define "floe.mebibytes" -}}
{{- $units := dict "m" 0.001 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $text := toJson . | trimAll "\"" -}}
{{- $number := regexFind "^[0-9.]+" $text -}}
{{- $unit := trimPrefix $number $text -}}
{{- if and $number (hasKey $units $unit) -}}
{{- divf (mulf $number (get $units $unit)) 1048576 -}}
{{- end -}}
{{- end -}}

{{/* No pod can start with these limits. A limit of 0 means none. */}}
{{- define "floe.memoryChecks" -}}
{{- $memory := dig "limits" "memory" "" (.Values.resources | default dict) -}}
{{- $mebibytes := include "floe.mebibytes" $memory | float64 -}}
{{- if and (gt $mebibytes 0.0) (lt $mebibytes 1.0) -}}
{{- fail (printf "resources.limits.memory is %v, which is less than 1Mi: use the unit Mi or Gi" $memory) -}}
{{- end -}}
{{- if regexMatch "[Bb ]" (toString $memory) -}}
{{- fail (printf "resources.limits.memory is %v, which is not a Kubernetes quantity: use the unit Mi or Gi, as in 2Gi" $memory) -}}
{{- end -}}
{{- $request := ((.Values.resources).requests).memory -}}
{{- if and (gt $mebibytes 0.0) (gt (include "floe.mebibytes" $request | float64) $mebibytes) -}}
{{- fail (printf "resources.requests.memory is %v, which exceeds the limit of %v: lower the request too" $request $memory) -}}
{{- end -}}
{{- end -}}

{{/* These sizes are not errors, because a node works with them under a light load. */}}
{{- define "floe.sizeWarnings" -}}
{{- $memory := dig "limits" "memory" "" (.Values.resources | default dict) -}}
{{- $mebibytes := include "floe.mebibytes" $memory | float64 -}}
{{- if and (gt $mebibytes 0.0) (lt $mebibytes 256.0) }}

WARNING: resources.limits.memory is {{ $memory }}, but a node needs at least 256 MiB.
Under load, the pods will be killed with the reason OOMKilled.
{{- end }}
{{- if and (le (include "floe.mebibytes" .Values.storage.size | float64) (addf 1024 256)) (not (get .Values.settings "storage.journal_size")) }}

WARNING: storage.size is {{ .Values.storage.size }}, but a node's journal can grow to 1 GiB, and the node refuses records when
less than 256 MiB is free. Use a larger volume, or add `storage.journal_size: 256 MiB` to settings.
{{- end }}
{{- end -}}
