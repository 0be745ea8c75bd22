<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries of the bank service. `build` selects the release of Seata's stock client. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>diwan.interop</groupId>
  <artifactId>tx-outcomes</artifactId>
  <version>1</version>

  <properties>
    <seata.group>org.apache.seata</seata.group>
    <seata.version>2.6.0</seata.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>${seata.group}</groupId>
      <artifactId>seata-all</artifactId>
      <version>${seata.version}</version>
      <exclusions>
        <!-- This Dubbo filter depends on parts of another release of Seata. -->
        <exclusion><groupId>org.apache.dubbo.extensions</groupId><artifactId>*</artifactId></exclusion>
      </exclusions>
    </dependency>
    <!-- Seata expects the application to provide a JSON library for undo logs, a pool, a driver and a logger. -->
    <dependency><groupId>com.fasterxml.jackson.core</groupId><artifactId>jackson-databind</artifactId><version>2.15.4</version></dependency>
    <dependency><groupId>com.fasterxml.jackson.core</groupId><artifactId>jackson-core</artifactId><version>2.15.4</version></dependency>
    <dependency><groupId>com.fasterxml.jackson.core</groupId><artifactId>jackson-annotations</artifactId><version>2.15.4</version></dependency>
    <dependency><groupId>com.fasterxml.jackson.datatype</groupId><artifactId>jackson-datatype-jsr310</artifactId><version>2.15.4</version></dependency>
    <dependency><groupId>com.alibaba</groupId><artifactId>druid</artifactId><version>1.2.20</version></dependency>
    <dependency><groupId>com.mysql</groupId><artifactId>mysql-connector-j</artifactId><version>8.0.33</version></dependency>
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId><version>2.7.12</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>1.7.36</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
