# The shop's entry. `diwan mesh --node 127.0.0.1 --group shop` applies each new release of this file.
servers:
  - listeners:
      - name: entry
        address: 127.0.0.1:18080
        bind_port: true
        filter_chains:
          - filters:
              - type: proxy
                config: {downstream_protocol: Http1, router_config_name: shop}
    routers:
      - router_config_name: shop
        virtual_hosts:
          - domains: ["*"]
            routers:
              - match: {regex: "^/stock/[^/]+$", headers: [{name: method, value: GET}]}
                route: {cluster_name: stock}
              # Spring Cloud Gateway starts the traces and limits the coupons of each customer.
              - route: {cluster_name: gateway}

cluster_manager:
  clusters:
    - {name: stock, type: REGISTRY, service: stock}
    - {name: gateway, type: REGISTRY, service: gateway}
