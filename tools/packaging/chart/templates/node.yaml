{{- $node := .Values.node -}}
{{- $directory := printf "%s/plugins/%s" $node.kubeletDirectory .Values.driverName -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "martlet.metadata" (list . "plugin") | nindent 2 }}
  annotations:
    martlet/root: {{ .Values.root | quote }}
spec:
  selector:
    matchLabels: {{- include "martlet.selector" (list . "plugin") | nindent 6 }}
  # The new pod takes the mounts over from the old one, which still runs.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata: {{- include "martlet.podMetadata" (list . "plugin" $node) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list . $node $node.priorityClassName) | nindent 6 }}
      automountServiceAccountToken: false
      # A mount reads the groups of its callers from /proc.
      hostPID: true
      terminationGracePeriodSeconds: 120
      containers:
        - name: plugin
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.serve" (list . "martlet-csi" "node") | nindent 10 }}
          args:
            - --name={{ .Values.driverName }}
            - {{ printf "--cell=%s" (include "martlet.masters" .) | quote }}
            - --key=/etc/martlet/key
            - --node-id=$(NODE_NAME)
            - --directory={{ $directory }}
            - --registry={{ $node.kubeletDirectory }}/plugins_registry
            - --listen=0.0.0.0:7430
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          {{- include "martlet.driverPort" . | nindent 10 }}
          {{- include "martlet.driverLiveness" . | nindent 10 }}
          securityContext: {privileged: true, runAsUser: 0, runAsGroup: 0}
          resources:
            requests: {{- toYaml $node.requests | nindent 14 }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ $node.kubeletDirectory }}, mountPropagation: Bidirectional}
            - {name: fuse, mountPath: /dev/fuse}
            - {name: key, mountPath: /etc/martlet, readOnly: true}
      volumes:
        - name: kubelet
          hostPath: {path: {{ $node.kubeletDirectory }}, type: Directory}
        - name: fuse
          hostPath: {path: /dev/fuse, type: CharDevice}
        {{- include "martlet.keyVolume" (list . "node") | nindent 8 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "martlet.metadata" (list . "holder") | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "martlet.selector" (list . "holder") | nindent 6 }}
  # The new pod is ready when it has copies of the old one's descriptors.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata: {{- include "martlet.podMetadata" (list . "holder" $node) | nindent 6 }}
    spec:
      {{- include "martlet.placement" (list . $node $node.priorityClassName) | nindent 6 }}
      automountServiceAccountToken: false
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile: {type: RuntimeDefault}
        # SELinux keeps an ordinary container out of the kubelet's directory.
        {{- with dig "holderSELinuxType" "spc_t" $node }}
        seLinuxOptions: {type: {{ . | quote }}}
        {{- end }}
      containers:
        - name: holder
          {{- include "martlet.image" . | nindent 10 }}
          {{- include "martlet.serve" (list . "martlet-csi" "holder") | nindent 10 }}
          args:
            - --directory={{ $directory }}
            - --abort-after={{ $node.abortAfter }}
            - --listen=0.0.0.0:7430
          {{- include "martlet.driverPort" . | nindent 10 }}
          securityContext: {{- include "martlet.confined" . | nindent 12 }}
          resources:
            requests: {cpu: 1m, memory: 32Mi}
          volumeMounts:
            - {name: driver, mountPath: {{ $directory }}}
      volumes:
        - name: driver
          hostPath: {path: {{ $directory }}, type: DirectoryOrCreate}
