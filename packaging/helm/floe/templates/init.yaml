{{- /*
Creates the cluster during `helm install`. It is no hook, because `helm install --wait` runs post-install hooks only once
the pods are ready, and they become ready only in a cluster. The first upgrade deletes the Job, unless the installation has failed.
*/ -}}
{{- if include "floe.runsInit" . }}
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
    {{- include "floe.clientPod" . | nindent 4 }}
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
          {{- if $hasTls }}
          volumeMounts:
            - {name: tls, mountPath: /etc/floe/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: {{ quote .Values.tls.secretName }}, defaultMode: 288}
          {{- end }}
{{- end }}
