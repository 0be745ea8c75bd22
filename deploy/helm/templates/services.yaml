{{- $name := include "diwan.name" . -}}
{{- $ports := (include "diwan.clientPorts" . | fromYaml).ports -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
spec:
  # Nodes must resolve each other's names before they can become ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  ports:
    - { name: nodes, port: 8701 }
    - { name: probes, port: 8791 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
spec:
  selector: { app: {{ $name }} }
  ports:
    {{- range $ports }}
    - { name: {{ .name }}, port: {{ .port }} }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-discovery
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
spec:
  {{- if (.Values.discovery).includeUnreadyPods }}
  # Without a majority no pod is ready, but the remaining ones still serve discovery.
  publishNotReadyAddresses: true
  {{- end }}
  selector: { app: {{ $name }} }
  ports:
    {{- range $ports }}
    {{- if .isForDiscovery }}
    - { name: {{ .name }}, port: {{ .port }} }
    {{- end }}
    {{- end }}
{{- if .Values.console.tlsSecret }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-console
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
  {{- with .Values.console.serviceAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.console.serviceType }}
  selector: { app: {{ $name }} }
  ports:
    - { name: https, port: 443, targetPort: console }
{{- end }}
