{{- define "martlet.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* Takes (list $ VALUES PRIORITY), where VALUES has nodeSelector and tolerations. */}}
{{- define "martlet.placement" -}}
enableServiceLinks: false
priorityClassName: {{ last . | quote }}
nodeSelector: {{- toYaml (merge (dict "kubernetes.io/os" "linux") ((index . 1).nodeSelector | default dict)) | nindent 2 }}
{{- with (index . 1).tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Prefers different nodes for the pods of a Deployment. Takes (list $ COMPONENT). */}}
{{- define "martlet.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "martlet.selector" . | nindent 8 }}
{{- end }}

{{/* The metadata of a pod. Takes (list $ COMPONENT VALUES). */}}
{{- define "martlet.podMetadata" -}}
{{- $own := include "martlet.labels" (initial .) | fromYaml -}}
labels: {{- toYaml (merge $own ((last .).podLabels | default dict)) | nindent 2 }}
annotations: {{- toYaml (last .).podAnnotations | nindent 2 }}
{{- end }}

{{/* A command that runs files of the chart as one script. Takes (list $ FILES WORD...). */}}
{{- define "martlet.script" -}}
command:
  - sh
  - -c
  - |
    {{- range index . 1 }}
    {{- (first $).Files.Get (printf "files/%s" .) | replace "$" "$$" | nindent 4 }}
    {{- end }}
  - {{ last (index . 1) }}
  {{- range slice . 2 }}
  - {{ . }}
  {{- end }}
{{- end }}

{{/* The command of a server. Takes (list $ WORD...). */}}
{{- define "martlet.serve" -}}
{{ include "martlet.script" (concat (list (first .) (list "serve.sh")) (rest .)) }}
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
