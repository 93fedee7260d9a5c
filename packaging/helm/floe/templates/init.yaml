{{- /*
Creates the cluster during `helm install`. It is no hook, because `helm install --wait` runs post-install hooks only once
the pods are ready, and they become ready only in a cluster. The first upgrade deletes the Job.
*/ -}}
{{- $isWanted := and (ne (toString .Values.initJob) "false") (gt (int .Values.replicas) 0) (not (.Values.restore).enabled) -}}
{{- if and .Release.IsInstall $isWanted (eq (include "floe.bootstrap" .) "manual") }}
{{- $hasTls := and .Values.tls.secretName (not (has (get .Values.settings "tls.client" | toString) (list "off" "false"))) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "floe.name" . }}-init
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      # These labels differ from the nodes', so that no Service, disruption budget or affinity selects this pod.
      labels:
        app.kubernetes.io/name: floe-init
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: OnFailure
      {{- include "floe.podSettings" . | nindent 6 }}
      containers:
        - name: init
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /usr/bin/floe
            - cluster
            - init
            # The volumes of an earlier release may already hold a cluster.
            - --if-not-exists
            - --wait=1h
            - --server={{ include "floe.name" . }}-0.{{ include "floe.domain" . }}:9192
            {{- if $hasTls }}
            - --ca=/etc/floe/tls/ca.crt
            - --cert=/etc/floe/tls/tls.crt
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- if $hasTls }}
          volumeMounts:
            - {name: tls, mountPath: /etc/floe/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ quote .Values.tls.secretName }}, defaultMode: 288}
          {{- end }}
{{- end }}
