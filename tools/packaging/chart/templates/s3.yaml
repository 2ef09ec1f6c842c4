{{- if .Values.s3.enabled -}}
{{- $s3 := .Values.s3 -}}
{{- $component := list . "s3" -}}
{{- $arguments := list (printf "--root=%s" $s3.root) "--listen=0.0.0.0:9000" "--metrics=0.0.0.0:7430"
  (printf "--domain=%s" ($s3.domain | default (include "martlet.domain" $component))) -}}
{{- if $s3.tlsSecret -}}
{{- $arguments = concat $arguments (list "--tls-cert=/etc/tls/tls.crt" "--tls-key=/etc/tls/tls.key") -}}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "martlet.metadata" $component | nindent 2 }}
  annotations: {{- toYaml $s3.service.annotations | nindent 4 }}
spec:
  type: {{ $s3.service.type }}
  selector: {{- include "martlet.selector" $component | nindent 4 }}
  ports:
    - {name: s3, port: {{ int $s3.service.port }}, targetPort: s3}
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
kind: Deployment
metadata: {{- include "martlet.metadata" $component | nindent 2 }}
spec:
  replicas: {{ int $s3.replicas }}
  selector:
    matchLabels: {{- include "martlet.selector" $component | nindent 6 }}
  template:
    metadata: {{- include "martlet.podMetadata" (append $component $s3) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list . $s3 $s3.priorityClassName) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext: {{- include "martlet.user" . | nindent 8 }}
      {{- include "martlet.spread" $component | nindent 6 }}
      containers:
        - name: s3
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.serve" (list . "martlet" "s3" "serve") | nindent 10 }}
          args:
            {{- include "martlet.arguments" (concat $arguments $s3.extraArgs) | nindent 12 }}
          env:
            - {name: MARTLET_CELL, value: {{ include "martlet.masters" . | quote }}}
            - {name: MARTLET_KEY, value: /etc/martlet/key}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: metrics, containerPort: 7430}
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 5
          # A gateway that waits for the cell has no open port yet.
          startupProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          # The Service sends new connections for a moment after the pod's deletion.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          securityContext: {{- include "martlet.confined" . | nindent 12 }}
          resources: {{- toYaml $s3.resources | nindent 12 }}
          volumeMounts:
            - {name: key, mountPath: /etc/martlet, readOnly: true}
            - {name: scratch, mountPath: /tmp}
            {{- if $s3.tlsSecret }}
            - {name: tls, mountPath: /etc/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: scratch, emptyDir: {medium: Memory}}
        {{- include "martlet.keyVolume" (list . "s3") | nindent 8 }}
        {{- with $s3.tlsSecret }}
        - name: tls
          secret: {secretName: {{ . | quote }}, defaultMode: 256}
        {{- end }}
{{- end }}
