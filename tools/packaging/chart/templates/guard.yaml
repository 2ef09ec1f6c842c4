{{- /*
A hook checks the values against the cell before anything changes. Unlike `lookup`, it also works
for Argo CD, which only renders the chart.
*/ -}}
{{- define "martlet.hook" -}}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-weight: {{ . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
  argocd.argoproj.io/hook: PreSync
  argocd.argoproj.io/sync-wave: {{ . | quote }}
  argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
{{- end }}

{{- if .Values.cell.enabled -}}
{{- $component := list . "guard" -}}
{{- $name := printf "%s-guard" (include "martlet.name" .) -}}
{{- $secret := include "martlet.secret" (list . "cell") -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  {{- include "martlet.hook" -2 | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  {{- include "martlet.hook" -3 | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ $secret | quote }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  {{- include "martlet.hook" -2 | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  {{- include "martlet.hook" -1 | nindent 2 }}
spec:
  backoffLimit: 0
  # `kubectl apply` knows no hooks, and cannot change a Job that remains.
  ttlSecondsAfterFinished: 120
  template:
    metadata: {{- include "martlet.podMetadata" (append $component (pick .Values.controller "podLabels")) | nindent 6 }}
    spec:
      {{- /* The quota for the system's priority classes does not exist yet. */}}
      {{- include "martlet.placement" (list . .Values.controller "") | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      securityContext: {{- include "martlet.user" . | nindent 8 }}
      containers:
        - name: guard
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.script" (list . (list "api.sh" "guard.sh")) | nindent 10 }}
          env:
            - {name: MARTLET_CELL, value: {{ include "martlet.masters" . | quote }}}
            - {name: NAME, value: {{ include "martlet.name" . }}}
            - {name: CLUSTER_DOMAIN, value: {{ .Values.clusterDomain | quote }}}
            - {name: CELL_SECRET, value: {{ $secret | quote }}}
            - {name: MASTERS, value: {{ int .Values.cell.masters.replicas | quote }}}
            - {name: CHUNKSERVERS, value: {{ int .Values.cell.chunkservers.replicas | quote }}}
          securityContext: {{- include "martlet.confined" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
      volumes:
        - {name: scratch, emptyDir: {medium: Memory}}
{{- end }}
