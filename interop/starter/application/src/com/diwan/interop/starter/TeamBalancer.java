package com.diwan.interop.starter;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.client.loadbalancer.EmptyResponse;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.context.annotation.Bean;

/** The configuration of each service's child context. Without an annotation, the component scan skips it. */
class TeamBalancer {
    @Bean
    ReactorServiceInstanceLoadBalancer firstInstance(ObjectProvider<ServiceInstanceListSupplier> supplier) {
        return request -> supplier.getObject().get().next()
                .map(instances -> instances.isEmpty() ? new EmptyResponse() : new DefaultResponse(instances.get(0)));
    }
}
