{{- /*
The Secrets do not belong to the release, so an uninstallation keeps them. The Job is no hook:
servers wait for the cell key, and the other keys need running servers.
*/ -}}
{{- if or .Values.cell.enabled .Values.keys.cellSecret -}}
{{- $component := list . "keys" -}}
{{- $name := printf "%s-keys" (include "martlet.name" .) -}}
{{- $secrets := list "cell" "controller" "node" -}}
{{- if and .Values.s3.enabled (not .Values.keys.s3Secret) -}}
{{- $secrets = append $secrets "s3" -}}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
    resourceNames:
      {{- range $secrets }}
      - {{ include "martlet.secret" (list $ .) | quote }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job is immutable, so each revision has its own. `helm template` knows no revisions. */}}
  name: {{ $name }}-{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "martlet.labels" $component | nindent 4 }}
  annotations:
    # Argo CD runs the Job again in each sync.
    argocd.argoproj.io/sync-options: Force=true,Replace=true
spec:
  backoffLimit: 8
  template:
    metadata: {{- include "martlet.podMetadata" (append $component (pick .Values.controller "podLabels")) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list . .Values.controller .Values.controller.priorityClassName) | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      securityContext: {{- include "martlet.user" . | nindent 8 }}
      containers:
        - name: keys
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.script" (list . (list "api.sh" "keys.sh")) | nindent 10 }}
          env:
            - {name: MARTLET_CELL, value: {{ include "martlet.masters" . | quote }}}
            - {name: CREATES_CELL, value: {{ .Values.cell.enabled | quote }}}
            - {name: ROOT, value: {{ .Values.root | quote }}}
            - {name: S3_ROOT, value: {{ .Values.s3.root | quote }}}
            - {name: S3_KEY, value: s3-{{ include "martlet.s3Root" . }}}
            - {name: KEY_PREFIX, value: {{ trimPrefix "/" .Values.root | replace "/" "-" | quote }}}
            {{- range $secrets }}
            - {name: {{ upper . }}_SECRET, value: {{ include "martlet.secret" (list $ .) | quote }}}
            {{- end }}
          securityContext: {{- include "martlet.confined" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: scratch, emptyDir: {medium: Memory}}
{{- end }}
