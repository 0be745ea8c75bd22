{{/* The members are named after this, so it must never change for a release. */}}
{{- define "diwan.name" -}}
{{- $name := ternary .Release.Name (printf "%s-diwan" .Release.Name) (contains "diwan" .Release.Name) -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s has more than the 52 characters that a StatefulSet allows" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The labels of an object. The selectors have only `app`, because they can never change. */}}
{{- define "diwan.labels" -}}
app: {{ include "diwan.name" . }}
{{- with .Values.labels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The labels of a pod. It takes `root` and `app`. Only the nodes' pods may match the selectors. */}}
{{- define "diwan.podLabels" -}}
app: {{ .app }}
{{- with merge dict (.root.Values.podLabels | default dict) (.root.Values.labels | default dict) }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/*
The default ports of the roles. A name has at most 15 characters. Add new ports at the end, because
a port's position determines its node port.
*/}}
{{- define "diwan.clientPorts" -}}
ports:
  - { name: registry, port: 9600, isForDiscovery: true }
  - { name: registry-http, port: 9603, isForDiscovery: true }
  - { name: registry-meta, port: 9615 }
  - { name: nacos, port: 8848, isForDiscovery: true }
  - { name: nacos-grpc, port: 9848, isForDiscovery: true }
  - { name: apollo-xxl-job, port: 8080 }
  - { name: transactions, port: 8091 }
  - { name: seata-http, port: 7091 }
  - { name: sagas, port: 8792 }
  - { name: mq-name-server, port: 9876 }
  - { name: mq-broker, port: 10911 }
  - { name: mq-grpc, port: 8081 }
  - { name: sentinel-tokens, port: 18730 }
  - { name: sentinel-http, port: 8719 }
  - { name: otlp-grpc, port: 4317 }
  - { name: otlp-http, port: 4318 }
  - { name: zipkin, port: 9411 }
  - { name: jaeger, port: 16686 }
  - { name: lookout, port: 7200 }
  - { name: prometheus, port: 9090 }
{{- end -}}
