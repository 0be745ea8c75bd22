extends: [{type: registry, config: {nacos: "registry.invalid:8848"}}]
servers:
  - listeners:
      - address: 127.0.0.1:2045
        bind_port: true
        trust_lane_header: true
        filter_chains:
          - filters: [{type: proxy, config: {downstream_protocol: Http1, router_config_name: routes}}]
        stream_filters:
          - type: ip_access
            config:
              default_action: deny
              ips: [{action: allow, addrs: [192.0.2.0/24]}]
              header: x-forwarded-for
              trusted_proxies: [10.0.0.0/28]
              trusted_hops: 1
    routers:
      - router_config_name: routes
        virtual_hosts: [{domains: ["*"], routers: [{route: {cluster_name: orders}}]}]
cluster_manager:
  clusters:
    - {name: orders, type: REGISTRY, discovery: nacos, namespace: prod, group: SHOP, service: orders}
    - {name: prices, type: REGISTRY, discovery: dubbo, service: "com.example.Prices:1.0.0"}
    - {name: stock, type: REGISTRY, discovery: triple, service: com.example.Stock}
    - {name: ledger, type: REGISTRY, discovery: sofarpc, service: "com.example.Ledger:1.0"}
