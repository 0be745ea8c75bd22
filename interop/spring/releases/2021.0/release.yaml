# Settings that replace those of the shop's services.
spring.datasource.url: jdbc:mysql://${DB_ADDRESS}/shop_${spring.application.name}

# SOFABoot 3 has another prefix.
com.alipay.sofa:
  rpc:
    registry-address: ${sofa.boot.rpc.registry-address}
  tracer.zipkin:
    base-url: ${sofa.boot.tracer.zipkin.base-url}

# These parts of SOFATracer 3 break Spring Cloud 2021.0, or need further plugins.
spring.autoconfigure.exclude:
  - com.alipay.sofa.boot.autoconfigure.tracer.SofaTracerDataSourceAutoConfiguration
  - com.alipay.sofa.boot.autoconfigure.tracer.SofaTracerFeignClientAutoConfiguration
  - com.alipay.sofa.boot.autoconfigure.tracer.SofaTracerRocketMqAutoConfiguration
  - com.alipay.sofa.boot.autoconfigure.tracer.SpringMessageAutoConfiguration
