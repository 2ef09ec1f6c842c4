{{- define "martlet.storageClass" -}}
{{- with .Values.storageClass -}}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | quote }}
  labels: {{- include "martlet.labels" (list $ "driver") | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-options: Force=true,Replace=true
    {{- if .default }}
    storageclass.kubernetes.io/is-default-class: "true"
    {{- end }}
provisioner: {{ $.Values.driverName | quote }}
reclaimPolicy: {{ .reclaimPolicy }}
allowVolumeExpansion: true
volumeBindingMode: Immediate
{{- with .parameters }}
parameters:
  {{- range $name, $value := . }}
  {{ $name }}: {{ include "martlet.parameter" $value | quote }}
  {{- end }}
{{- end }}
{{- with .mountOptions }}
mountOptions: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Helm would print a million as 1e+06. */}}
{{- define "martlet.parameter" -}}
{{ ternary . (int64 .) (kindIs "string" .) }}
{{- end -}}

apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName | quote }}
  labels: {{- include "martlet.labels" (list . "driver") | nindent 4 }}
spec:
  attachRequired: false
  podInfoOnMount: false
  fsGroupPolicy: {{ .Values.fsGroupPolicy | default "File" }}
  volumeLifecycleModes: [Persistent]
{{- if .Values.storageClass.create }}
{{- $class := include "martlet.storageClass" . | fromYaml }}
---
{{ toYaml $class }}
{{- /*
Kubernetes cannot change a StorageClass, so a hook deletes it and creates the new one. Existing
volumes are not affected. `lookup` finds nothing if the chart is only rendered.
*/ -}}
{{- if lookup "v1" "Namespace" "" "default" }}
{{- $live := lookup "storage.k8s.io/v1" "StorageClass" "" $class.metadata.name }}
{{- $owner := dict "meta.helm.sh/release-name" .Release.Name "meta.helm.sh/release-namespace" .Release.Namespace }}
{{- $isOwn := eq (toJson $owner) (toJson (pick (dig "metadata" "annotations" dict $live) "meta.helm.sh/release-name" "meta.helm.sh/release-namespace")) }}
{{- $differs := ne (toJson (pick $live "provisioner" "reclaimPolicy" "parameters")) (toJson (pick $class "provisioner" "reclaimPolicy" "parameters")) }}
{{- $hook := dict "helm.sh/hook" (ternary "pre-upgrade,pre-rollback" "pre-rollback" (and $isOwn $differs)) }}
---
{{ toYaml (merge (dict "metadata" (dict "annotations" (merge $hook $owner))) $class) }}
{{- end }}
{{- end }}
{{- if include "martlet.snapshots" . }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshots.className | quote }}
  labels: {{- include "martlet.labels" (list . "driver") | nindent 4 }}
driver: {{ .Values.driverName | quote }}
deletionPolicy: {{ .Values.snapshots.deletionPolicy }}
{{- end }}
