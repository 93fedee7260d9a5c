{{/*
The bucket for tiered storage and backups.

Invariants:
- Access keys reach a node only as a file from an existing Secret.
- An empty value renders no setting, because older images refuse the settings under `remote`.
- `remote` and `serviceAccount` may be missing or partial, as after `helm upgrade --reuse-values` of an older release.
*/}}

{{- define "floe.remoteSettings" -}}
{{- $remote := .Values.remote | default dict -}}
{{- range $name := list "url" "endpoint" "virtualHosted" "kmsKey" "region" "credentials" "newTopics" "uploadInterval" "backupInterval" "deleteDelay" }}
{{- with get $remote $name }}
remote.{{ snakecase $name }}: {{ quote . }}
{{- end }}
{{- end }}
{{- if $remote.keySecretName }}
remote.key_file: /etc/floe/remote-keys/keys
{{- end }}
{{- if $remote.caSecretName }}
remote.ca: /etc/floe/remote-ca/ca.crt
{{- end }}
{{- end -}}

{{/* It is empty if the pods use the default service account of the namespace. */}}
{{- define "floe.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.name -}}
{{- $account.name -}}
{{- else if $account.create -}}
{{- include "floe.name" . -}}
{{- end -}}
{{- end -}}

{{- define "floe.remoteChecks" -}}
{{- $remote := .Values.remote | default dict -}}
{{- if and (.Values.serviceAccount).annotations (not (.Values.serviceAccount).create) -}}
{{- fail "serviceAccount.annotations requires serviceAccount.create, because the chart does not change an existing service account" -}}
{{- end -}}
{{- if not $remote.url -}}
{{- range $name, $value := $remote -}}
{{- if $value -}}
{{- fail (printf "remote.%s requires remote.url" $name) -}}
{{- end -}}
{{- end -}}
{{- else if hasPrefix "s3://" $remote.url -}}
{{- include "floe.s3Checks" . -}}
{{- else -}}
{{- include "floe.folderChecks" . -}}
{{- end -}}
{{- end -}}

{{- define "floe.s3Checks" -}}
{{- $remote := .Values.remote -}}
{{- $source := $remote.credentials | default "file" -}}
{{- if and (eq $source "file") (not $remote.keySecretName) -}}
{{- fail "an S3 bucket requires remote.keySecretName, or an IAM role in remote.credentials" -}}
{{- end -}}
{{- if and (ne $source "file") $remote.keySecretName -}}
{{- fail (printf "remote.keySecretName cannot be combined with the remote.credentials %s" $source) -}}
{{- end -}}
{{- if and (has $source (list "web-identity" "container")) (not (include "floe.serviceAccountName" .)) -}}
{{- fail (printf "the remote.credentials %s require serviceAccount.create or serviceAccount.name, because the IAM role belongs to a service account" $source) -}}
{{- end -}}
{{- end -}}

{{- define "floe.folderChecks" -}}
{{- $remote := .Values.remote -}}
{{- range $name := list "endpoint" "virtualHosted" "kmsKey" "region" "credentials" "keySecretName" "caSecretName" -}}
{{- if get $remote $name -}}
{{- fail (printf "remote.%s applies only if remote.url begins with s3://" $name) -}}
{{- end -}}
{{- end -}}
{{- $isMounted := false -}}
{{- range .Values.extraVolumeMounts -}}
{{- $isMounted = or $isMounted (hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (clean $remote.url))) -}}
{{- end -}}
{{- if not $isMounted -}}
{{- fail (printf "remote.url is the folder %s, which must be on a volume in extraVolumeMounts that all pods share" $remote.url) -}}
{{- end -}}
{{- end -}}

{{- define "floe.restoreChecks" -}}
{{- $restore := .Values.restore | default dict -}}
{{- if and $restore.enabled .Release.IsUpgrade -}}
{{- fail "restore.enabled applies only to helm install; set it to false to start the restored nodes. To repeat a failed restore, run helm uninstall, delete the volume claim of the first pod, and install again" -}}
{{- end -}}
{{- if and $restore.enabled (not (.Values.remote).url) (not (get .Values.settings "remote.url")) -}}
{{- fail "restore.enabled requires remote.url" -}}
{{- end -}}
{{- if and $restore.cluster (not $restore.enabled) .Release.IsInstall -}}
{{- fail "restore.cluster requires restore.enabled, or the installation would create an empty cluster" -}}
{{- end -}}
{{- range $name := list "at" "dryRun" "acceptLoss" "noVerify" -}}
{{- if and (get $restore $name) (not $restore.cluster) -}}
{{- fail (printf "restore.%s requires restore.cluster" $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
