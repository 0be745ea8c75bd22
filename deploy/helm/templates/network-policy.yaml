{{- if (.Values.networkPolicy).enabled -}}
{{- $name := include "diwan.name" . -}}
{{- $policy := .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: { app: {{ $name }} }
  # The nodes call executors, participants and object stores, so their own connections stay free.
  policyTypes: [Ingress]
  ingress:
    # The members also use each other's client ports.
    - from:
        - podSelector:
            matchLabels: { app: {{ $name }} }
    - ports: [{ port: 8701 }]
      from:
        - podSelector:
            matchLabels: { app: {{ $name }}-check }
        {{- with $policy.nodesFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    - ports:
        {{- range (include "diwan.clientPorts" . | fromYaml).ports }}
        - { port: {{ .port }} }
        {{- end }}
        {{- if .Values.console.tlsSecret }}
        - { port: 8443 }
        {{- end }}
      {{- with $policy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{ port: 8791 }]
      {{- with $policy.monitoringFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
