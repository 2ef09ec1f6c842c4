{{- $component := list . "controller" -}}
{{- $sidecars := dict
  "provisioner" (list "--worker-threads=16" "--retry-interval-max=1m")
  "resizer" (list "--handle-volume-inuse-error=false" "--retry-interval-max=1m") -}}
{{- if include "martlet.snapshots" . -}}
{{- $_ := set $sidecars "snapshotter" (list "--retry-interval-max=1m") -}}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
spec:
  replicas: {{ int (.Values.controller.replicas | default 1) }}
  selector:
    matchLabels: {{- include "martlet.selector" $component | nindent 6 }}
  template:
    metadata: {{- include "martlet.podMetadata" (append $component .Values.controller) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list . .Values.controller .Values.controller.priorityClassName) | nindent 6 }}
      serviceAccountName: {{ include "martlet.name" . }}-controller
      securityContext: {{- include "martlet.user" . | nindent 8 }}
      {{- include "martlet.spread" $component | nindent 6 }}
      containers:
        - name: controller
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.serve" (list . "martlet-csi" "controller") | nindent 10 }}
          args:
            - --name={{ .Values.driverName }}
            - {{ printf "--cell=%s" (include "martlet.masters" .) | quote }}
            - --key=/etc/martlet/key
            - --socket=/csi/csi.sock
            - --listen=0.0.0.0:7430
            {{- include "martlet.arguments" .Values.controller.extraArgs | nindent 12 }}
          {{- include "martlet.driverPort" . | nindent 10 }}
          {{- include "martlet.driverLiveness" . | nindent 10 }}
          securityContext: {{- include "martlet.confined" . | nindent 12 }}
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: key, mountPath: /etc/martlet, readOnly: true}
            - {name: scratch, mountPath: /tmp}
            - {name: scratch, mountPath: /var/tmp}
        {{- range $name, $arguments := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=2m
            - --leader-election
            {{- include "martlet.arguments" $arguments | nindent 12 }}
          securityContext: {{- include "martlet.confined" $ | nindent 12 }}
          resources: {{- toYaml $.Values.sidecars.resources | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: scratch, emptyDir: {}}
        {{- include "martlet.keyVolume" $component | nindent 8 }}
