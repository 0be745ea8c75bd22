<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries of the application, in the releases that examples/spring-shop uses. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>com.example.shop</groupId>
    <artifactId>shop</artifactId>
    <version>1</version>
    <relativePath>../../../examples/spring-shop</relativePath>
  </parent>
  <groupId>diwan.interop</groupId>
  <artifactId>lanes</artifactId>

  <dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-web</artifactId></dependency>
    <dependency><groupId>org.springframework.cloud</groupId><artifactId>spring-cloud-starter-loadbalancer</artifactId></dependency>
    <dependency><groupId>com.alibaba.cloud</groupId><artifactId>spring-cloud-starter-alibaba-nacos-config</artifactId></dependency>
    <dependency><groupId>com.alibaba.cloud</groupId><artifactId>spring-cloud-starter-alibaba-nacos-discovery</artifactId></dependency>
    <dependency><groupId>org.apache.dubbo</groupId><artifactId>dubbo</artifactId></dependency>
    <!-- On Java 25, Dubbo fails to start without these optional JSON libraries. -->
    <dependency><groupId>com.alibaba</groupId><artifactId>fastjson</artifactId><version>2.0.56</version></dependency>
    <dependency><groupId>com.google.code.gson</groupId><artifactId>gson</artifactId></dependency>
    <dependency><groupId>com.fasterxml.jackson.datatype</groupId><artifactId>jackson-datatype-jsr310</artifactId></dependency>
    <dependency><groupId>com.alipay.sofa</groupId><artifactId>sofa-rpc-all</artifactId></dependency>
    <dependency><groupId>com.alipay.sofa</groupId><artifactId>registry-client-all</artifactId></dependency>
  </dependencies>
</project>
