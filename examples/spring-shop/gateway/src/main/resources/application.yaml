server:
  port: 18084

spring:
  application:
    name: gateway
  cloud:
    nacos:
      server-addr: 127.0.0.1:8848
    loadbalancer:
      # The Nacos client already caches instances, and it receives changes immediately.
      cache.enabled: false
    gateway:
      routes:
        - id: orders
          uri: lb://order
          predicates: ["Path=/orders/**"]
        - id: coupons
          uri: lb://order
          predicates: ["Path=/coupons/**"]
        - id: accounts
          uri: lb://account
          predicates: ["Path=/accounts/*"]
    sentinel:
      eager: true
      filter.enabled: false
      # Sentinel's default response to a blocked request does not work with Spring 6.
      scg.fallback:
        mode: response
        response-status: 429
        response-body: '{"title": "Too Many Requests", "status": 429}'
      transport:
        dashboard: 127.0.0.1:8719
        port: 8720
      datasource:
        routes.nacos:
          server-addr: ${spring.cloud.nacos.server-addr}
          group-id: SENTINEL_GROUP
          data-id: ${spring.application.name}-gateway-rules
          rule-type: gw-flow

management:
  tracing:
    sampling.probability: 1.0
    # SOFATracer reads Zipkin's headers.
    propagation.type: b3_multi
  zipkin.tracing.endpoint: http://127.0.0.1:9411/api/v2/spans
