server:
  address: 127.0.0.1
  # The node uses port 8080 for Apollo and XXL-JOB.
  port: 18080

spring:
  application:
    name: hello
  config:
    import: nacos:hello.yaml
  cloud:
    nacos:
      # The client skips a node that is down.
      server-addr: 127.0.0.1:8848,127.0.0.2:8848,127.0.0.3:8848
      discovery:
        ip: ${server.address}
