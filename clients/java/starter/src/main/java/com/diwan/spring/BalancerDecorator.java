package com.diwan.spring;

import java.util.Collections;
import java.util.List;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import org.springframework.cloud.loadbalancer.core.DiscoveryClientServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** Wraps the balancer and its supplier in the child context that Spring Cloud LoadBalancer creates for a service. */
final class BalancerDecorator implements BeanPostProcessor {
    private final ConfigurableApplicationContext context;

    BalancerDecorator(ConfigurableApplicationContext context) {
        this.context = context;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof ReactorServiceInstanceLoadBalancer) {
            return new LaneBalancer((ReactorServiceInstanceLoadBalancer) bean, process(), service(), readUncached());
        }
        if (bean instanceof ServiceInstanceListSupplier && mayWrap((ServiceInstanceListSupplier) bean, name)) {
            return new LaneSupplier((ServiceInstanceListSupplier) bean, process(), service());
        }
        return bean;
    }

    /** A supplier that is declared with its own class may be injected as that class. */
    private boolean mayWrap(ServiceInstanceListSupplier supplier, String name) {
        ConfigurableListableBeanFactory beans = context.getBeanFactory();
        return !LaneSupplier.isPartOf(supplier) && beans.containsBeanDefinition(name)
                && beans.getMergedBeanDefinition(name).getResolvableType().isAssignableFrom(LaneSupplier.class);
    }

    private Mono<List<ServiceInstance>> readUncached() {
        Environment environment = context.getEnvironment();
        Flux<List<ServiceInstance>> lists = Flux.defer(() -> {
            ReactiveDiscoveryClient reactive = context.getBeanProvider(ReactiveDiscoveryClient.class).getIfUnique();
            if (reactive != null) {
                return new DiscoveryClientServiceInstanceListSupplier(reactive, environment).get();
            }
            DiscoveryClient blocking = context.getBeanProvider(DiscoveryClient.class).getIfUnique();
            return blocking == null
                    ? Flux.empty() : new DiscoveryClientServiceInstanceListSupplier(blocking, environment).get();
        });
        return lists.next().defaultIfEmpty(Collections.emptyList());
    }

    private LocalProcess process() {
        return context.getBean(LocalProcess.class);
    }

    private String service() {
        return LoadBalancerClientFactory.getName(context.getEnvironment());
    }

    /** The configuration of each child context. */
    static final class ChildConfiguration {
        @Bean
        static BalancerDecorator diwanBalancerDecorator(ConfigurableApplicationContext context) {
            return new BalancerDecorator(context);
        }
    }
}
