{{- /* Outside kube-system, GKE admits the system's priority classes only under a quota. */ -}}
{{- $wanted := toString (dig "priorityQuota" "auto" .Values.AsMap) -}}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (contains "-gke" .Capabilities.KubeVersion.Version)) -}}
apiVersion: v1
kind: ResourceQuota
metadata: {{- include "martlet.metadata" (list . "priority") | nindent 2 }}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-node-critical, system-cluster-critical]
{{- end }}
