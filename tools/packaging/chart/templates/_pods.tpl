{{- define "martlet.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* Takes (list $ VALUES PRIORITY), where VALUES has nodeSelector and tolerations. */}}
{{- define "martlet.placement" -}}
enableServiceLinks: false
priorityClassName: {{ last . | quote }}
nodeSelector: {{- toYaml (merge (dict "kubernetes.io/os" "linux") (index . 1).nodeSelector) | nindent 2 }}
{{- with (index . 1).tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The security context of a pod that runs as the image's user. */}}
{{- define "martlet.user" -}}
runAsNonRoot: true
runAsUser: 7420
runAsGroup: 7420
fsGroup: 7420
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The security context of a container without privileges. */}}
{{- define "martlet.confined" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* Takes (list $ OWNER). The Secret is mounted as a directory, so that its updates arrive. */}}
{{- define "martlet.keyVolume" -}}
- name: key
  secret:
    secretName: {{ include "martlet.secret" . | quote }}
    defaultMode: 256
    items: [{key: key, path: key}]
{{- end }}

{{/* The port and the readiness probe of martlet-csi. */}}
{{- define "martlet.driverPort" -}}
ports:
  - {name: metrics, containerPort: 7430}
readinessProbe:
  httpGet: {path: /ready, port: metrics}
  periodSeconds: 3
  timeoutSeconds: 5
{{- end }}

{{- define "martlet.driverLiveness" -}}
livenessProbe:
  httpGet: {path: /live, port: metrics}
  periodSeconds: 20
  timeoutSeconds: 10
  failureThreshold: 6
{{- end }}

{{/* Items of a list of arguments. Kubernetes would expand $(NAME) in them. */}}
{{- define "martlet.arguments" -}}
{{- range . }}
- {{ replace "$" "$$" . | quote }}
{{- end }}
{{- end }}
