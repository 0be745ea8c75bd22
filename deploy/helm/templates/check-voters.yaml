{{- /* A hook that fails an upgrade if it would delete the pod of a voter. */ -}}
{{- $name := include "diwan.name" . -}}
{{- $mode := .Values.checkVoters | default "whenLowered" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isLowered := lt (int .Values.replicas) (int (dig "spec" "replicas" 0 $running)) -}}
{{- $hasVoters := not (or .Values.restoreFrom (.Values.settings.engine).url) -}}
{{- if and $hasVoters (or (eq $mode "always") (and (eq $mode "whenLowered") $isLowered)) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-check
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  diwan.toml: |
    {{- include "diwan.settings" . | nindent 4 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-check
  labels:
    {{- include "diwan.podLabels" (dict "root" . "app" (print $name "-check")) | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  {{- include "diwan.podFields" . | trim | nindent 2 }}
  containers:
    - name: check
      {{- include "diwan.containerFields" . | trim | nindent 6 }}
      args:
        - cluster
        - check-peers
        - --config=/etc/diwan/diwan.toml
        {{- if not $isLowered }}
        # The cluster may not exist yet, or may need this upgrade to elect a leader.
        - --allow-unreachable
        {{- end }}
      volumeMounts:
        - { name: configuration, mountPath: /etc/diwan, readOnly: true }
        - { name: token, mountPath: /token, readOnly: true }
        {{- include "diwan.secretMounts" . | trim | nindent 8 }}
  volumes:
    - name: configuration
      configMap: { name: {{ $name }}-check }
    {{- include "diwan.tokenVolume" . | nindent 4 }}
    {{- include "diwan.secretVolumes" . | trim | nindent 4 }}
{{- end }}
