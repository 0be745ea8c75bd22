{{- $name := include "diwan.name" . -}}
{{- /* Pods of 0.2 need their ConfigMap "diwan" unchanged until they are replaced. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-settings
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
data:
  diwan.toml: |
    {{- include "diwan.settings" . | nindent 4 }}
  {{- range (include "diwan.externalPods" . | fromJson).pods }}
  {{ .name }}.toml: |
    {{- include "diwan.externalSettings" . | nindent 4 }}
    {{- include "diwan.settings" $ | nindent 4 }}
  {{- end }}
