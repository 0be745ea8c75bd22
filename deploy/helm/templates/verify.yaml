{{- if .Values.verifyFrom -}}
{{- $name := include "diwan.name" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-verify
  labels:
    {{- include "diwan.podLabels" (dict "root" . "app" (print $name "-verify")) | nindent 4 }}
spec:
  restartPolicy: Never
  {{- include "diwan.podFields" . | trim | nindent 2 }}
  containers:
    - name: verify
      {{- include "diwan.containerFields" . | trim | nindent 6 }}
      args:
        - backup
        - --verify
        - {{ quote .Values.verifyFrom }}
        {{- /* An option's value is part of its element, or is the next element. */}}
        {{- $isShared := false }}
        {{- range .Values.restoreOptions }}
        {{- if hasPrefix "--" . }}
        {{- $isShared = regexMatch "^--(until|key-file|tier)(=|$)" . }}
        {{- end }}
        {{- if $isShared }}
        - {{ quote . }}
        {{- end }}
        {{- end }}
      {{- with .Values.env }}
      env:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "diwan.optionalMounts" . | trim }}
      volumeMounts:
        {{- . | nindent 8 }}
  volumes:
    {{- include "diwan.optionalVolumes" $ | trim | nindent 4 }}
      {{- end }}
{{- end }}
