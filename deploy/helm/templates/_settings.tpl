{{/* The nodes' diwan.toml: the keys that follow from other values, and then `settings`. */}}
{{- define "diwan.settings" -}}
{{- $name := include "diwan.name" . -}}
{{- $peers := list -}}
{{- range until (int .Values.replicas) -}}
{{- $peers = append $peers (printf "%s-%d.%s-nodes:8701" $name . $name) -}}
{{- end -}}
{{- $derived := dict "peers" $peers -}}

{{- if .Values.console.tlsSecret -}}
{{- $host := ternary "[::]" "0.0.0.0" (eq (toString .Values.settings.bind) "::") -}}
{{- $console := dict "listen" (printf "%s:8443" $host) "certificate" "/console/tls.crt" "key" "/console/tls.key" -}}
{{- $_ := set $derived "console" $console -}}
{{- end -}}

{{- if dig "security" "certificate" "" .Values.settings -}}
{{- /* The kubelet's probes and the annotations for Prometheus use plaintext. */ -}}
{{- $exceptions := append (dig "security" "tls_only_except" list .Values.settings) "probe.listen" -}}
{{- $_ := set .Values.settings.security "tls_only_except" (uniq $exceptions) -}}
{{- end -}}

{{- if (.Values.storage.queue).size -}}
{{- $_ := set $derived "storage" (dict "mq_directory" "/queue") -}}
{{- end -}}

{{- with .Values.backup -}}
{{- if and (hasPrefix "/" .destination) (not .claimName) -}}
{{- fail "backup.destination is a directory, so backup.claimName must name the claim for /backups" -}}
{{- end -}}
{{- if .destination -}}
{{- $_ := set $derived "backup" (dict "destination" .destination "interval_minutes" .intervalMinutes "keep" .keep) -}}
{{- end -}}
{{- end -}}

{{- include "diwan.toml" (dict "prefix" "" "table" (mergeOverwrite $derived .Values.settings)) | trim -}}
{{- end -}}

{{/*
The addresses of each pod outside Kubernetes, as the JSON object {"pods": [...]}. An element has the
pod's `name`, its `host` and `annotations`, and its `ports`. The list is empty without external.pods.
*/}}
{{- define "diwan.externalPods" -}}
{{- $pods := list -}}
{{- $entries := (.Values.external).pods | default list -}}
{{- if and $entries (lt (len $entries) (int .Values.replicas)) -}}
{{- fail (printf "external.pods has %d entries, but each of the %d replicas needs one" (len $entries) (int .Values.replicas)) -}}
{{- end -}}

{{- range $ordinal, $entry := $entries -}}
{{- if ne (hasKey $entry "firstNodePort") (eq (toString $.Values.external.serviceType) "NodePort") -}}
{{- fail "external.pods needs firstNodePort if external.serviceType is NodePort, and only then" -}}
{{- end -}}

{{- $ports := (include "diwan.clientPorts" $ | fromYaml).ports -}}
{{- if $entry.firstNodePort -}}
{{- range $index, $port := $ports -}}
{{- /* Nacos' clients add 1000 to the HTTP port, which precedes the gRPC port in the list. */ -}}
{{- $_ := set $port "nodePort" (add $entry.firstNodePort $index (ternary 999 0 (eq $port.name "nacos-grpc"))) -}}
{{- end -}}
{{- end -}}

{{- if lt $ordinal (int $.Values.replicas) -}}
{{- $pods = append $pods (merge (dict "name" (printf "%s-%d" (include "diwan.name" $) $ordinal) "ports" $ports) $entry) -}}
{{- end -}}
{{- end -}}
{{- toJson (dict "pods" $pods) -}}
{{- end -}}

{{/* The settings that send the clients of one external pod to its address. */}}
{{- define "diwan.externalSettings" -}}
{{- $mappings := list -}}
{{- range .ports -}}
{{- if .nodePort -}}
{{- $mappings = append $mappings (printf "%d:%d" (int .nodePort) (int .port)) -}}
{{- end -}}
{{- end -}}
{{- include "diwan.toml" (dict "prefix" "" "table" (dict "advertise" .host "published_ports" $mappings)) | trim -}}
{{- end -}}

{{/* Writes a table with dotted keys. toToml would turn a values file's integers into floats. */}}
{{- define "diwan.toml" -}}
{{- range $key, $value := .table -}}
{{- $path := print $.prefix (ternary $key (quote $key) (regexMatch "^[A-Za-z0-9_-]+$" $key)) -}}
{{- if kindIs "map" $value -}}
{{- include "diwan.toml" (dict "prefix" (print $path ".") "table" $value) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- printf "%s = %s\n" $path (toRawJson $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
