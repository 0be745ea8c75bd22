{{- $name := include "diwan.name" . -}}
{{- $external := .Values.external -}}
{{- range (include "diwan.externalPods" . | fromJson).pods }}
{{- $type := $external.serviceType | default "LoadBalancer" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}-external
  labels:
    {{- include "diwan.labels" $ | nindent 4 }}
  {{- with merge dict (.annotations | default dict) ($external.serviceAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if ne $type "ClusterIP" }}
  externalTrafficPolicy: {{ $external.trafficPolicy | default "Local" }}
  {{- end }}
  {{- if eq $type "LoadBalancer" }}
  {{- if not $external.sourceRanges }}
  {{- fail "external.sourceRanges must list the clients' networks, because some protocols have no login" }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  {{- end }}
  {{- if ($.Values.discovery).includeUnreadyPods }}
  publishNotReadyAddresses: true
  {{- end }}
  selector: { app: {{ $name }}, statefulset.kubernetes.io/pod-name: {{ .name }} }
  ports:
    {{- range .ports }}
    - { name: {{ .name }}, port: {{ .port }}{{ with .nodePort }}, nodePort: {{ int . }}{{ end }} }
    {{- end }}
{{- end }}
