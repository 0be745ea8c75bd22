{{- if .Values.restoreFrom -}}
{{- $name := include "diwan.name" . -}}
{{- $claim := printf "data-%s-0" $name -}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
  annotations:
    # The StatefulSet uses this claim after the restore.
    helm.sh/resource-policy: keep
spec:
  {{- include "diwan.claim" .Values.storage | trim | nindent 2 }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-restore
  labels:
    {{- include "diwan.podLabels" (dict "root" . "app" (print $name "-restore")) | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "diwan.podFields" . | trim | nindent 2 }}
  containers:
    - name: restore
      {{- include "diwan.containerFields" . | trim | nindent 6 }}
      # The command fails unless the directory is empty, so it cannot overwrite a node's data.
      args:
        - restore
        - {{ quote .Values.restoreFrom }}
        - --data=/data/node
        - --node={{ $name }}-0.{{ $name }}-nodes:8701
        {{- range .Values.restoreOptions }}
        - {{ quote . }}
        {{- end }}
      {{- with .Values.env }}
      env:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - { name: data, mountPath: /data }
        {{- include "diwan.optionalMounts" . | trim | nindent 8 }}
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: {{ $claim }} }
    {{- include "diwan.optionalVolumes" . | trim | nindent 4 }}
{{- end }}
