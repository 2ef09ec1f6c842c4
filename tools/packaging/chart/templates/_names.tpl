{{/* The prefix of all names. It leaves room for the suffixes of a StatefulSet's labels. */}}
{{- define "martlet.name" -}}
{{- $name := ternary .Release.Name (printf "%s-martlet" .Release.Name) (contains "martlet" .Release.Name) -}}
{{- if or (gt (len $name) 40) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
{{- fail (printf "the release name '%s' must start with a letter, and have at most 32 letters, digits and hyphens" .Release.Name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The prefix of objects that belong to no namespace. */}}
{{- define "martlet.clusterName" -}}
{{ include "martlet.name" . }}.{{ .Release.Namespace }}
{{- end }}

{{/* The following templates take (list $ COMPONENT). */}}
{{- define "martlet.selector" -}}
app.kubernetes.io/name: martlet
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "martlet.labels" -}}
{{ include "martlet.selector" . }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end }}

{{- define "martlet.metadata" -}}
name: {{ include "martlet.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "martlet.labels" . | nindent 2 }}
{{- end }}

{{/* The name of the Secret of "cell", "controller", "node" or "s3". */}}
{{- define "martlet.secret" -}}
{{- $default := printf "%s-%s-key" (include "martlet.name" (first .)) (last .) -}}
{{- if eq (last .) "s3" -}}
{{- $default = printf "%s-s3-%s-key" (include "martlet.name" (first .)) (include "martlet.s3Root" (first .)) -}}
{{- end -}}
{{ get (first .).Values.keys (printf "%sSecret" (last .)) | default $default }}
{{- end }}

{{/* A key is for one directory, so each value of s3.root has its own key and Secret. */}}
{{- define "martlet.s3Root" -}}
{{ .Values.s3.root | sha256sum | trunc 8 }}
{{- end }}

{{/* The DNS name of the Service of "master", "chunkserver" or "s3". */}}
{{- define "martlet.domain" -}}
{{- $ := first . -}}
{{ include "martlet.name" $ }}-{{ last . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}

{{/* HOST:PORT,... of the masters. */}}
{{- define "martlet.masters" -}}
{{- $hosts := .Values.masters -}}
{{- if .Values.cell.enabled -}}
{{- range until (int .Values.cell.masters.replicas) -}}
{{- $domain := include "martlet.domain" (list $ "master") -}}
{{- $hosts = append $hosts (printf "%s-master-%d.%s:7420" (include "martlet.name" $) (add1 .) $domain) -}}
{{- end -}}
{{- end -}}
{{ join "," $hosts }}
{{- end }}

{{/* Not empty if snapshots are enabled. */}}
{{- define "martlet.snapshots" -}}
{{- $wanted := toString .Values.snapshots.enabled -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) -}}
true
{{- end -}}
{{- end }}
