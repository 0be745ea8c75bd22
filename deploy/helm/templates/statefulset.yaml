{{- $name := include "diwan.name" . -}}
{{- $externalPods := (.Values.external).pods -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "diwan.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ ternary .Values.replicas 0 (empty .Values.restoreFrom) }}
  # Start the pods in parallel, because bootstrapping the cluster needs all of them.
  podManagementPolicy: Parallel
  # A replaced pod has a new address. DNS caches and RocketMQ's routes keep the old one for 30 s.
  minReadySeconds: 30
  selector:
    matchLabels: { app: {{ $name }} }
  template:
    metadata:
      labels:
        {{- include "diwan.podLabels" (dict "root" . "app" $name) | nindent 8 }}
      annotations:
        {{- $scraping := dict "prometheus.io/scrape" "true" "prometheus.io/port" "8791" }}
        {{- toYaml (mergeOverwrite $scraping .Values.podAnnotations) | nindent 8 }}
        # A node reads its settings only at its start, so a change must replace the pods.
        {{- $settings := include "diwan.settings" . }}
        {{- if not (.Values.settings.engine).url }}
        {{- /* The members of Raft groups ignore `peers`, so a change of `replicas` restarts none. */}}
        {{- $settings = regexReplaceAll "(?m)^peers = .*$" $settings "" }}
        {{- end }}
        checksum/settings: {{ print $settings (ternary "" (toJson $externalPods) (empty $externalPods)) | sha256sum | quote }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "diwan.podFields" . | trim | nindent 6 }}
      {{- with .Values.placement }}
      {{- if .onePodPerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: {{ $name }} }
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .whenZonesAreUneven }}
          labelSelector:
            matchLabels: { app: {{ $name }} }
      {{- end }}
      containers:
        - name: diwan
          {{- include "diwan.containerFields" . | trim | nindent 10 }}
          # Members cannot be renamed, so they keep their short names. Clients get the full ones.
          args: ["server", "--config", "/etc/diwan/{{ ternary "diwan" "$(POD)" (empty $externalPods) }}.toml", "--data", "/data/node", "--node", "$(POD).{{ $name }}-nodes:8701"]
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            {{- if not $externalPods }}
            - name: DIWAN__ADVERTISE
              value: $(POD).{{ $name }}-nodes.$(NAMESPACE).svc.{{ .Values.clusterDomain }}
            {{- end }}
            # Kubernetes 1.35 and later copy this label from the host. It is empty before that.
            - name: DIWAN__ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - name: DIWAN__JOB__ACCESS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.secrets.jobToken | default (print $name "-job-token") | quote }}
                  key: token
                  optional: {{ empty .Values.secrets.jobToken }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: nodes, containerPort: 8701 }
            - { name: probes, containerPort: 8791 }
            {{- if .Values.console.tlsSecret }}
            - { name: console, containerPort: 8443 }
            {{- end }}
            {{- range (include "diwan.clientPorts" . | fromYaml).ports }}
            - { name: {{ .name }}, containerPort: {{ .port }} }
            {{- end }}
          startupProbe:
            httpGet: { path: /startupz, port: probes }
            failureThreshold: 120
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /livez, port: probes }
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- if (.Values.storage.queue).size }}
            - { name: queue, mountPath: /queue }
            {{- end }}
            - { name: configuration, mountPath: /etc/diwan, readOnly: true }
            - { name: token, mountPath: /token, readOnly: true }
            {{- if .Values.console.tlsSecret }}
            - { name: console, mountPath: /console, readOnly: true }
            {{- end }}
            {{- include "diwan.optionalMounts" . | trim | nindent 12 }}
      volumes:
        - name: configuration
          configMap: { name: {{ $name }}-settings }
        {{- include "diwan.tokenVolume" . | nindent 8 }}
        {{- with .Values.console.tlsSecret }}
        - name: console
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- include "diwan.optionalVolumes" . | trim | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "diwan.claim" .Values.storage | trim | nindent 8 }}
    {{- if (.Values.storage.queue).size }}
    - metadata:
        name: queue
      spec:
        {{- include "diwan.claim" .Values.storage.queue | trim | nindent 8 }}
    {{- end }}
