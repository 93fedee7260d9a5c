{{/*
The parts of lake.yaml.

Invariants:
- Credentials reach the exporter only from existing Secrets, and it gets neither the nodes' key nor their access to the backups.
- `lake` may be missing or partial, as after `helm upgrade --reuse-values` of an older release.
*/}}

{{/* These labels differ from the nodes', so that no Service or disruption budget selects both. */}}
{{- define "floe.lakeSelector" -}}
app.kubernetes.io/name: floe-lake
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "floe.lakeMetadata" -}}
name: {{ include "floe.name" . }}-lake
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "floe.labels" . | nindent 2 }}
{{- end -}}

{{- define "floe.lakeResources" -}}
{{- $defaults := fromYaml "{requests: {cpu: 250m}, limits: {memory: 512Mi}}" -}}
{{- .Values.lake.resources | default $defaults | toYaml -}}
{{- end -}}

{{/* The memory limit in whole MiB, or 0. */}}
{{- define "floe.lakeMebibytes" -}}
{{- $resources := include "floe.lakeResources" . | fromYaml -}}
{{- include "floe.mebibytes" ($resources.limits).memory | float64 | floor | int64 -}}
{{- end -}}

{{- define "floe.lakeChecks" -}}
{{- $lake := .Values.lake -}}
{{- if not $lake.topics -}}
{{- fail "lake.topics must name the topics that become tables" -}}
{{- end -}}
{{- if not $lake.to -}}
{{- fail "lake.to must be s3://BUCKET/PREFIX, or the path at which lake.claimName is mounted" -}}
{{- end -}}
{{- $backups := (.Values.remote).url -}}
{{- if and $backups (hasPrefix (printf "%s/" (clean $backups)) (printf "%s/" (clean $lake.to))) -}}
{{- fail "lake.to must lie outside remote.url, so that the tables' readers need no access to the backups" -}}
{{- end -}}
{{- if and .Values.access.closed (not $lake.userSecretName) -}}
{{- fail "lake.userSecretName is required with access.closed, because the exporter connects as a user" -}}
{{- end -}}
{{- if lt (include "floe.lakeMebibytes" . | int64) 256 -}}
{{- fail "lake.resources.limits.memory must be at least 256Mi, with a unit such as Mi or Gi, because the exporter sizes its buffers by it" -}}
{{- end -}}

{{- if hasPrefix "s3://" $lake.to -}}
{{- include "floe.lakeBucketChecks" $lake -}}
{{- else -}}
{{- include "floe.lakeFolderChecks" $lake -}}
{{- end -}}
{{- include "floe.lakeCatalogChecks" $lake -}}
{{- end -}}

{{- define "floe.lakeBucketChecks" -}}
{{- $source := (.remote).credentials | default "file" -}}
{{- if .claimName -}}
{{- fail "lake.claimName applies only if lake.to is a folder" -}}
{{- end -}}
{{- if and (eq $source "file") (not (.remote).keySecretName) -}}
{{- fail "an S3 bucket in lake.to requires lake.remote.keySecretName, or an IAM role in lake.remote.credentials" -}}
{{- end -}}
{{- if and (ne $source "file") (.remote).keySecretName -}}
{{- fail (printf "lake.remote.keySecretName cannot be combined with the lake.remote.credentials %s" $source) -}}
{{- end -}}
{{- if and (has $source (list "web-identity" "container")) (not .serviceAccountName) -}}
{{- fail (printf "the lake.remote.credentials %s require lake.serviceAccountName, because the IAM role belongs to a service account" $source) -}}
{{- end -}}
{{- end -}}

{{- define "floe.lakeFolderChecks" -}}
{{- if not .claimName -}}
{{- fail (printf "lake.to is the folder %s, which requires a volume in lake.claimName" .to) -}}
{{- end -}}
{{- range $name, $value := .remote -}}
{{- if $value -}}
{{- fail (printf "lake.remote.%s applies only if lake.to begins with s3://" $name) -}}
{{- end -}}
{{- end -}}
{{- if (.catalog).awsService -}}
{{- fail "lake.catalog.awsService applies only if lake.to begins with s3://" -}}
{{- end -}}
{{- end -}}

{{- define "floe.lakeCatalogChecks" -}}
{{- $catalog := .catalog | default dict -}}
{{- range $name, $value := $catalog -}}
{{- if and $value (not $catalog.url) -}}
{{- fail (printf "lake.catalog.%s requires lake.catalog.url" $name) -}}
{{- end -}}
{{- end -}}
{{- if and $catalog.url .retention -}}
{{- fail "lake.retention does not apply to the tables of a catalog: delete old rows with the catalog's tools" -}}
{{- end -}}
{{- $hasOAuth := or $catalog.tokenUrl $catalog.clientId $catalog.clientSecretName $catalog.scope -}}
{{- if and $hasOAuth (not (and $catalog.tokenUrl $catalog.clientId $catalog.clientSecretName)) -}}
{{- fail "OAuth requires tokenUrl, clientId and clientSecretName in lake.catalog" -}}
{{- end -}}
{{- if gt (list $catalog.tokenSecretName $catalog.tokenUrl $catalog.awsService | compact | len) 1 -}}
{{- fail "lake.catalog takes only one of tokenSecretName, tokenUrl and awsService" -}}
{{- end -}}
{{- end -}}

{{/*
The files from Secrets, by the names of their volumes. Each is mounted as /etc/floe/VOLUME/KEY, without the other keys of its Secret.
`setting` is the key of lake.toml that names the file.
*/}}
{{- define "floe.lakeSecrets" -}}
{{- $lake := .Values.lake -}}
{{- if and .Values.tls.secretName (not (has (get .Values.settings "tls.client" | toString) (list "off" "false"))) }}
ca: {name: {{ quote .Values.tls.secretName }}, key: ca.crt}
{{- end }}
{{- with ($lake.remote).keySecretName }}
remote-keys: {name: {{ quote . }}, key: keys, setting: remote.key_file}
{{- end }}
{{- with ($lake.remote).caSecretName }}
remote-ca: {name: {{ quote . }}, key: ca.crt, setting: remote.ca}
{{- end }}
{{- with ($lake.catalog).caSecretName }}
catalog-ca: {name: {{ quote . }}, key: ca.crt, setting: catalog.ca}
{{- end }}
{{- with ($lake.catalog).tokenSecretName }}
catalog-token: {name: {{ quote . }}, key: token, setting: catalog.token_file}
{{- end }}
{{- with ($lake.catalog).clientSecretName }}
catalog-client: {name: {{ quote . }}, key: client-secret, setting: catalog.client_secret_file}
{{- end }}
{{- end -}}

{{/* lake.toml. */}}
{{- define "floe.lakeConfig" -}}
# The bucket and the catalog of the exporter, if it has any.
{{- range $section := list "remote" "catalog" }}
{{- range $name, $value := get $.Values.lake $section | default dict }}
{{- if and $value (not (hasSuffix "SecretName" $name)) }}
{{ $section }}.{{ snakecase $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- range $volume, $secret := include "floe.lakeSecrets" . | fromYaml }}
{{- with $secret.setting }}
{{ . }} = "/etc/floe/{{ $volume }}/{{ $secret.key }}"
{{- end }}
{{- end }}
{{- end -}}

{{- define "floe.lakeCommand" -}}
{{- $lake := .Values.lake -}}
- /usr/bin/floe
- lake
- run
- {{ printf "--topics=%s" (join "," $lake.topics) | quote }}
- {{ printf "--to=%s" $lake.to | quote }}
- --config=/etc/floe/lake/lake.toml
- --memory={{ include "floe.lakeMebibytes" . }}MiB
- "--listen={{ eq (toString .Values.bindAddress) "::" | ternary "[::]" "0.0.0.0" }}:9892"
{{- range $name := list "interval" "retention" }}
{{- with get $lake $name }}
- {{ printf "--%s=%s" $name . | quote }}
{{- end }}
{{- end }}
{{- range $topic, $subject := $lake.schemas }}
- {{ printf "--schema=%s=%s" $topic $subject | quote }}
{{- end }}
{{- range $lake.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end -}}
