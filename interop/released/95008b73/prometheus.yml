global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 30s
  external_labels: {site: east}
otlp:
  promote_resource_attributes: [service.version]
scrape_configs:
  - job_name: static
    scheme: https
    metrics_path: /probe
    params: {module: [http]}
    honor_labels: true
    honor_timestamps: false
    enable_compression: false
    follow_redirects: false
    authorization: {credentials: token-of-tests}
    http_headers: {X-Team: {values: [shop]}}
    tls_config: {server_name: shop.invalid}
    proxy_url: http://proxy.invalid:3128
    body_size_limit: 1MB
    sample_limit: 1000
    target_limit: 10
    label_limit: 30
    label_name_length_limit: 100
    label_value_length_limit: 200
    static_configs: [{targets: ["shop.invalid:8443"], labels: {team: shop}}]
    relabel_configs:
      - {source_labels: [__address__], modulus: 2, target_label: __shard, action: hashmod}
      - {source_labels: [__shard], regex: "0", action: keep}
    metric_relabel_configs: [{regex: "pod_.*", action: labeldrop}]
  - job_name: discovered
    basic_auth: {username: prometheus, password_file: password}
    file_sd_configs: [{files: ["targets/*.json"]}]
    dns_sd_configs: [{names: [shop.invalid], type: A, port: 9100}]
    http_sd_configs: [{url: "http://inventory.invalid/targets"}]
