package com.diwan.spring;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.cache.Cache;
import org.springframework.cloud.client.loadbalancer.LoadBalancerRequestTransformer;
import org.springframework.cloud.client.loadbalancer.reactive.LoadBalancerClientRequestTransformer;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.loadbalancer.annotation.LoadBalancerClients;
import org.springframework.cloud.loadbalancer.cache.LoadBalancerCacheManager;
import org.springframework.cloud.loadbalancer.core.CachingServiceInstanceListSupplier;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.web.reactive.function.client.ClientRequest;

/** Connects the starter to the frameworks that the application has. See docs/guides/spring-starter.md. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnProperty(name = "diwan.enabled", matchIfMissing = true)
class DiwanAutoConfiguration {
    private static final String GATEWAY = "org.springframework.cloud.gateway.filter.GlobalFilter";
    private static final String MVC_GATEWAY = "org.springframework.cloud.gateway.server.mvc.common.MvcUtils";
    private static final String BALANCER = "org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory";
    private static final String DISCOVERY = "com.alibaba.cloud.nacos.NacosDiscoveryProperties";
    private static final String SPRING_6 = "org.springframework.http.HttpStatusCode";

    @Bean
    static TaskExecutorMarks diwanTaskExecutorMarks() {
        return new TaskExecutorMarks();
    }

    @Bean
    LocalProcess diwanProcess(Environment environment) {
        return new LocalProcess(new Settings(environment));
    }

    @Bean
    NodeClient diwanNodeClient(Environment environment) {
        Settings settings = new Settings(environment);
        boolean hasDiscovery = Settings.hasClass(DISCOVERY)
                && settings.isOn("spring.cloud.discovery.enabled") && settings.isOn(Settings.DISCOVERY + "enabled");
        return new NodeClient(settings, hasDiscovery);
    }

    @Bean
    NodeSession diwanNodeSession(LocalProcess process, NodeClient client, ApplicationContext context) {
        return new NodeSession(process, client, isReactiveGateway(context));
    }

    /** Starts after the beans that configure the session, and before the web server accepts requests. */
    @Bean
    SmartInitializingSingleton diwanSessionStart(NodeSession session) {
        return session::start;
    }

    @Bean
    ShutdownDrain diwanShutdownDrain(ApplicationContext context, LocalProcess process, NodeClient client) {
        return new ShutdownDrain(context, new Settings(context.getEnvironment()), process, client);
    }

    private static boolean isReactiveGateway(ApplicationContext context) {
        return context.containsBean("routePredicateHandlerMapping");
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = DISCOVERY)
    @Lazy(false)
    static class RegisteredHost {
        RegisteredHost(ObjectProvider<Registration> registration, LocalProcess process) {
            registration.ifUnique(registered -> process.setHost(registered.getHost()));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = {DISCOVERY, BALANCER, "org.springframework.http.HttpRequest"})
    @LoadBalancerClients(defaultConfiguration = BalancerDecorator.ChildConfiguration.class)
    @Lazy(false)
    static class Balancing {
        Balancing(NodeSession session, ApplicationContext context) {
            // A cached list would still have a stopped instance when the node no longer withholds it.
            // The manager cannot be injected, because it is not a candidate for autowiring.
            context.getBeanProvider(LoadBalancerCacheManager.class).ifUnique(manager -> {
                Cache lists = manager.getCache(CachingServiceInstanceListSupplier.SERVICE_INSTANCE_CACHE_NAME);
                if (lists != null) {
                    session.setChangeListener(lists::clear);
                }
            });
        }

        @Bean
        CallRecorder diwanCallRecorder(LocalProcess process) {
            return new CallRecorder(process.traffic);
        }

        /** Marks the requests of RestTemplate and RestClient. */
        @Bean
        LoadBalancerRequestTransformer diwanRequestMarks() {
            return (request, instance) -> {
                String mark = RoutedInstance.markOf(instance);
                if (mark != null) {
                    request.getHeaders().set(Lane.HEADER, mark);
                }
                return request;
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = {DISCOVERY, BALANCER, "org.springframework.web.reactive.function.client.WebClient"})
    static class WebClients {
        @Bean
        LoadBalancerClientRequestTransformer diwanWebClientMarks() {
            return (request, instance) -> {
                String mark = RoutedInstance.markOf(instance);
                return mark == null
                        ? request : ClientRequest.from(request).headers(all -> all.set(Lane.HEADER, mark)).build();
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = {"org.springframework.cloud.openfeign.FeignClient", "feign.RequestInterceptor"})
    static class FeignClients {
        @Bean
        static FeignCircuitBreakerMarks diwanFeignCircuitBreakerMarks() {
            return new FeignCircuitBreakerMarks();
        }

        @Bean
        FeignMarks diwanFeignMarks(LocalProcess process) {
            return new FeignMarks(process);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    @ConditionalOnClass(name = "javax.servlet.Filter")
    @ConditionalOnMissingClass(SPRING_6)
    static class JavaxServlets {
        @Bean
        JavaxMarkFilter diwanMarkFilter() {
            return new JavaxMarkFilter();
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    @ConditionalOnClass(name = {"jakarta.servlet.Filter", SPRING_6})
    static class JakartaServlets {
        @Bean
        JakartaMarkFilter diwanMarkFilter() {
            return new JakartaMarkFilter(Settings.hasClass(MVC_GATEWAY));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
    static class WebFlux {
        @Bean
        ReactiveMarkFilter diwanMarkFilter(ApplicationContext context) {
            return new ReactiveMarkFilter(isReactiveGateway(context));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = {DISCOVERY, BALANCER, GATEWAY})
    static class Gateway {
        @Bean
        GatewayEntryFilter diwanGatewayEntryFilter(LocalProcess process) {
            return new GatewayEntryFilter(process);
        }
    }
}
