{{/* The fields that the nodes' pods share with the pods that run one command. */}}
{{- define "diwan.podFields" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not (.Values.securityContext).platformAssignsIds }}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- end }}
securityContext:
  {{- include "diwan.override" (list $context (.Values.securityContext).pod) | nindent 2 }}
{{- with .Values.placement.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{/* The fields that the containers of all pods share. */}}
{{- define "diwan.containerFields" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.backup.credentialsSecret }}
envFrom:
  - secretRef: { name: {{ quote . }} }
{{- end }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- include "diwan.override" (list $context (.Values.securityContext).container) | nindent 2 }}
{{- end -}}

{{/* Writes the first table with the keys of the second. A merge would ignore `false` and 0. */}}
{{- define "diwan.override" -}}
{{- $table := first . -}}
{{- range $key, $value := last . -}}
{{- $_ := set $table $key $value -}}
{{- end -}}
{{- toYaml $table -}}
{{- end -}}

{{/* The volume with the cluster token. */}}
{{- define "diwan.tokenVolume" -}}
- name: token
  secret: { secretName: {{ .Values.secrets.clusterToken | default (print (include "diwan.name" .) "-token") | quote }}, defaultMode: 0440 }
{{- end -}}

{{/* The mounts of the claim for backups and of secrets.mounted. */}}
{{- define "diwan.optionalMounts" -}}
{{- if .Values.backup.claimName }}
- { name: backups, mountPath: /backups }
{{- end }}
{{- include "diwan.secretMounts" . }}
{{- end -}}

{{- define "diwan.secretMounts" -}}
{{- range $index, $secret := .Values.secrets.mounted }}
- { name: secret-{{ $index }}, mountPath: /secrets/{{ $secret }}, readOnly: true }
{{- end }}
{{- end -}}

{{/* The volumes of those mounts. */}}
{{- define "diwan.optionalVolumes" -}}
{{- with .Values.backup.claimName }}
- name: backups
  persistentVolumeClaim: { claimName: {{ quote . }} }
{{- end }}
{{- include "diwan.secretVolumes" . }}
{{- end -}}

{{- define "diwan.secretVolumes" -}}
{{- range $index, $secret := .Values.secrets.mounted }}
- name: secret-{{ $index }}
  secret: { secretName: {{ quote $secret }}, defaultMode: 0440 }
{{- end }}
{{- end -}}

{{/* The specification of a node's claim. It takes `size` and `className`. */}}
{{- define "diwan.claim" -}}
accessModes: ["ReadWriteOnce"]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end -}}
