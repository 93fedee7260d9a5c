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

{{/* The command that waits until the restore's Job has ended. `--for=condition=complete` would not return after a failure. */}}
{{- define "floe.awaitRestore" -}}
kubectl -n {{ .Release.Namespace }} wait job/{{ include "floe.name" . }}-restore --for=jsonpath='{.status.conditions[0].type}' --timeout=168h
{{- end -}}

{{/*
Refuses an upgrade unless the restore's Job has restored a cluster, because it would delete the Job and its log, and start empty nodes.
The Job's own command tells a listing or a dry run, since the upgrade may have other values.
*/}}
{{- define "floe.restoreJobChecks" -}}
{{- $job := .Release.floe.restoreJob -}}
{{- $conditions := dict -}}
{{- range ($job.status).conditions -}}
{{- $_ := set $conditions .type (eq .status "True") -}}
{{- end -}}
{{- $command := (first $job.spec.template.spec.containers).command -}}

{{- $namespace := .Release.Namespace -}}
{{- $logs := printf "kubectl -n %s logs job/%s" $namespace $job.metadata.name -}}
{{- $uninstall := printf "helm -n %s uninstall %s" $namespace .Release.Name -}}

{{- if or $conditions.Failed $conditions.FailureTarget -}}
{{- $deleteClaim := printf "kubectl -n %s delete pvc data-%s-0" $namespace (include "floe.name" .) -}}
{{- $deleteJob := printf "kubectl -n %s delete job %s" $namespace $job.metadata.name -}}
{{- fail (printf "the restore has failed, and `%s` says why. If the nodes have already run and a rollback has repeated the Job, run `%s`, and upgrade again. Otherwise, run `%s` and `%s`, and install again" $logs $deleteJob $uninstall $deleteClaim) -}}
{{- else if not (or $conditions.Complete $conditions.SuccessCriteriaMet) -}}
{{- fail (printf "the restore has not finished. Wait for it with `%s`, and upgrade again. To give it up, run `%s`" (include "floe.awaitRestore" .) $uninstall) -}}
{{- else if not (contains " --cluster=" (join " " $command)) -}}
{{- fail (printf "the restore has only listed the clusters. Choose one from `%s`, run `%s`, and install again with restore.cluster" $logs $uninstall) -}}
{{- else if has "--dry-run" $command -}}
{{- fail (printf "the restore was only a dry run, whose result `%s` shows. Run `%s`, and install again without restore.dryRun" $logs $uninstall) -}}
{{- end -}}
{{- end -}}

{{- define "floe.restoreChecks" -}}
{{- include "floe.inspect" . -}}
{{- if .Release.floe.restoreJob -}}
{{- include "floe.restoreJobChecks" . -}}
{{- end -}}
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
