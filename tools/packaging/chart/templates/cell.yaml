{{- if .Values.cell.enabled -}}
{{- $cell := .Values.cell -}}
{{- $name := include "martlet.name" . -}}
{{- $peers := list -}}
{{- range $index, $address := splitList "," (include "martlet.masters" .) -}}
{{- $peers = append $peers (printf "%d=%s" (add1 $index) $address) -}}
{{- end -}}
{{- range $role, $port := dict "master" 7420 "chunkserver" 7421 }}
{{- $component := list $ $role }}
{{- $values := get $cell (printf "%ss" $role) }}
---
apiVersion: v1
kind: Service
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
spec:
  clusterIP: None
  # A server becomes ready only after the others have reached it.
  publishNotReadyAddresses: true
  selector: {{- include "martlet.selector" $component | nindent 4 }}
  ports:
    - {name: martlet, port: {{ $port }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "martlet.selector" $component | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  annotations:
    martlet/masters: {{ int $cell.masters.replicas | quote }}
    {{- /* Kubernetes would report a size of 1024Mi as 1Gi. */}}
    martlet/size: {{ $values.size | quote }}
    martlet/storageClass: {{ $values.storageClass | quote }}
spec:
  serviceName: {{ $name }}-{{ $role }}
  replicas: {{ int $values.replicas }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "martlet.selector" $component | nindent 6 }}
  template:
    {{- $default := dict "podAnnotations" (dict "kubectl.kubernetes.io/default-container" $role) }}
    metadata: {{- include "martlet.podMetadata" (append $component (merge $default $values)) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list $ $values $cell.priorityClassName) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext: {{- include "martlet.user" $ | nindent 8 }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector"
        (dict "matchLabels" (include "martlet.selector" $component | fromYaml)) }}
      affinity:
        podAntiAffinity:
          {{- if eq $cell.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
          {{- end }}
      {{- with $cell.spreadOver }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ . | quote }}
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {{- toYaml $term.labelSelector | nindent 12 }}
      {{- end }}
      containers:
        - name: {{ $role }}
          {{- include "martlet.image" $ | nindent 10 }}
          {{- include "martlet.serve" $component | nindent 10 }}
            {{- include "martlet.arguments" $values.extraArgs | nindent 12 }}
          env:
            - {name: MARTLET_CELL, value: {{ include "martlet.masters" $ | quote }}}
            - {name: MARTLET_KEY, value: /etc/martlet/key}
            - {name: PEERS, value: {{ join "," $peers | quote }}}
            - {name: GOAL, value: {{ int $cell.goal | quote }}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: DOMAIN
              value: {{ include "martlet.domain" $component }}
          ports:
            - {name: martlet, containerPort: {{ $port }}}
          readinessProbe:
            httpGet: {path: /ready, port: martlet, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 10
          securityContext: {{- include "martlet.confined" $ | nindent 12 }}
          resources: {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/martlet}
            - {name: key, mountPath: /etc/martlet, readOnly: true}
            - {name: scratch, mountPath: /tmp}
        - name: notifier
          {{- include "martlet.image" $ | nindent 10 }}
          args: [notify, serve, --dir, /var/lib/martlet/notifier, --server, /var/lib/martlet/{{ $role }}]
          securityContext: {{- include "martlet.confined" $ | nindent 12 }}
          resources: {{- toYaml $.Values.sidecars.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/martlet}
            - {name: key, mountPath: /etc/martlet, readOnly: true}
      volumes:
        - {name: scratch, emptyDir: {medium: Memory}}
        {{- include "martlet.keyVolume" (list $ "cell") | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $values.size }}}
{{- end }}
{{- end }}
