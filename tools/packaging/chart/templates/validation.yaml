{{- /* The rules that values.schema.json cannot state. This file renders no object. */ -}}
{{- $cell := .Values.cell -}}
{{- $class := .Values.storageClass -}}

{{- if and $cell.enabled .Values.masters -}}
{{- fail "masters names an existing cell, but cell.enabled creates one: set only one of them" -}}
{{- else if not (or $cell.enabled .Values.masters) -}}
{{- fail "no cell is selected: use --set cell.enabled=true to create one, or --set 'masters={HOST,HOST,HOST}' for an existing one" -}}
{{- end -}}

{{- $secrets := list -}}
{{- range list "cell" "controller" "node" -}}
{{- $secrets = append $secrets (include "martlet.secret" (list $ .)) -}}
{{- end -}}
{{- if ne (len (uniq $secrets)) 3 -}}
{{- fail "keys.cellSecret, keys.controllerSecret and keys.nodeSecret must differ: the driver's pods must not hold the cell key" -}}
{{- end -}}

{{- if and .Values.s3.enabled (not (or $cell.enabled .Values.keys.cellSecret .Values.keys.s3Secret)) -}}
{{- fail "the S3 gateways need a key: set keys.s3Secret or keys.cellSecret" -}}
{{- end -}}

{{- $rules := dict
  "goal" (list "^([1-7]|inherit)$" "from 1 to 7, or inherit")
  "files" (list "^([1-9][0-9]{1,8}|[1-3][0-9]{9}|[1-9][0-9]{0,8}[kKmMgG]|none)$" "a number from 10 on, such as 50000 or 50k, or none")
  "code" (list "^(([2-9]|1[0-2])[+][1-4]|none|inherit)$" "a code such as 4+2, none or inherit")
  "coldAfter" (list "^([1-9][0-9]{1,8}s|[1-9][0-9]{0,6}m|[1-9][0-9]{0,5}h|[1-9][0-9]{0,3}d|inherit)$" "a duration from 10s on, or inherit")
  "media" (list "^(ssd|hdd|any|inherit)$" "ssd, hdd, any or inherit")
  "coldMedia" (list "^(ssd|hdd|any|inherit)$" "ssd, hdd, any or inherit")
  "keepDeleted" (list "^(0|[0-9]{1,9}s|[0-9]{1,7}m|[0-9]{1,6}h|[0-9]{1,4}d)$" "a duration such as 0, 45m, 24h or 7d") -}}
{{- range $name, $value := $class.parameters -}}
{{- if not (regexMatch (first (get $rules $name)) (include "martlet.parameter" $value)) -}}
{{- fail (printf "storageClass.parameters.%s must be %s" $name (last (get $rules $name))) -}}
{{- end -}}
{{- end -}}

{{- with lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-plugin" (include "martlet.name" .)) -}}
{{- $driver := (first .spec.template.spec.containers).args | join " " | regexFind "--name=[^ ]+" | trimPrefix "--name=" -}}
{{- if and $driver (ne $driver $.Values.driverName) -}}
{{- range (lookup "v1" "PersistentVolume" "" "").items -}}
{{- if eq (dig "spec" "csi" "driver" "" .) $driver -}}
{{- fail (printf "driverName must stay %s: the PersistentVolume %s refers to it" $driver .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $root := dig "metadata" "annotations" "martlet/root" $.Values.root . -}}
{{- if and (ne $root $.Values.root) (or $cell.enabled $.Values.keys.cellSecret) -}}
{{- range rest $secrets -}}
{{- if lookup "v1" "Secret" $.Release.Namespace . -}}
{{- fail (printf "root must stay %s: the key in the Secret %s is for the volumes there. Install a second release for another directory" $root .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-master" (include "martlet.name" .)) -}}
{{- if and $running (not $cell.enabled) -}}
{{- fail "cell.enabled=false would stop the release's cell. If that is intended, first delete its StatefulSets" -}}
{{- end -}}

{{- if $cell.enabled -}}
{{- if lt (int $cell.chunkservers.replicas) (int $cell.goal) -}}
{{- fail (printf "cell.goal is %d, so cell.chunkservers.replicas must be at least that" (int $cell.goal)) -}}
{{- end -}}

{{- range $role := list "masters" "chunkservers" -}}
{{- $name := (get $cell $role).storageClass -}}
{{- $isOwn := and $class.create (ternary (eq $name $class.name) $class.default (ne $name "")) -}}
{{- $existing := and $name (lookup "storage.k8s.io/v1" "StorageClass" "" $name) -}}
{{- if or $isOwn (and $existing (eq $existing.provisioner $.Values.driverName)) -}}
{{- fail (printf "the cell cannot store its data in itself: set cell.%s.storageClass to a class of local or block storage" $role) -}}
{{- end -}}
{{- $servers := lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-%s" (include "martlet.name" $) (trimSuffix "s" $role)) -}}
{{- range $field, $value := pick (get $cell $role) "size" "storageClass" -}}
{{- $installed := dig "metadata" "annotations" (printf "martlet/%s" $field) (toString $value) $servers -}}
{{- if ne $installed (toString $value) -}}
{{- fail (printf "cell.%s.%s must stay %q: Kubernetes cannot change the claims of a StatefulSet. To enlarge a disk, expand its claim and delete its pod" $role $field $installed) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $count := int $cell.masters.replicas -}}
{{- $founders := dig "metadata" "annotations" "martlet/masters" (toString $count) $running -}}
{{- if ne $founders (toString $count) -}}
{{- fail (printf "cell.masters.replicas must stay %s: the cell was created with that number" $founders) -}}
{{- end -}}
{{- end -}}
