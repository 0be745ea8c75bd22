# Settings that replace those of the shop's services.
spring.cloud.gateway.server.webflux.routes:
  - id: orders
    uri: lb://order
    predicates: ["Path=/orders/**"]
