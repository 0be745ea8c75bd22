package com.diwan.interop.starter;

import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.timelimiter.TimeLimiterConfig;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import org.apache.dubbo.config.annotation.DubboReference;
import org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JCircuitBreakerFactory;
import org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JConfigBuilder;
import org.springframework.cloud.client.circuitbreaker.Customizer;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;

/** The clients with which "front" calls "back". None of them knows about lanes. */
@Profile("front")
@Configuration(proxyBeanMethods = false)
@EnableAsync
@EnableFeignClients(clients = {Callers.BackClient.class, Callers.FixedClient.class})
public class Callers {
    static final String URL = "http://back/back";

    @DubboReference(check = false, retries = 0, timeout = 20_000)
    private Backend backend;

    @Bean
    Front.Caller dubbo() {
        return () -> backend.describe();
    }

    @Bean
    Front.Caller feign(BackClient client) {
        return client::describe;
    }

    @Bean
    Front.Caller fixedFeign(FixedClient client) {
        return client::describe;
    }

    @Bean
    Front.Caller restTemplate(RestTemplate template) {
        return () -> template.getForObject(URL, String.class);
    }

    @Bean
    Front.Caller fixedRestTemplate(Environment environment) {
        return () -> new RestTemplate().getForObject(environment.getProperty("check.url") + "/back", String.class);
    }

    @Bean
    Front.Caller webClient(@LoadBalanced WebClient.Builder builder) {
        WebClient client = builder.build();
        return () -> client.get().uri(URL).retrieve().bodyToMono(String.class).block();
    }

    @Bean
    Front.Caller async(Background background, RestTemplate template) {
        return () -> background.run(() -> template.getForObject(URL, String.class)).get();
    }

    @Bean
    @LoadBalanced
    RestTemplate balancedTemplate() {
        return new RestTemplate();
    }

    @Bean
    @LoadBalanced
    WebClient.Builder balancedWebClient() {
        return WebClient.builder();
    }

    @Bean
    Background background() {
        return new Background();
    }

    /** The default limit of 1 s is too short for a first call on a busy host. */
    @Bean
    Customizer<Resilience4JCircuitBreakerFactory> tolerantBreakers() {
        return factory -> factory.configureDefault(id -> new Resilience4JConfigBuilder(id)
                .circuitBreakerConfig(CircuitBreakerConfig.custom().minimumNumberOfCalls(Integer.MAX_VALUE)
                        .waitDurationInOpenState(Duration.ofMillis(1)).build())
                .timeLimiterConfig(TimeLimiterConfig.custom().timeoutDuration(Duration.ofSeconds(30)).build())
                .build());
    }

    @FeignClient("back")
    public interface BackClient {
        @GetMapping("/back")
        String describe();
    }

    @FeignClient(name = "fixed", url = "${check.url}")
    public interface FixedClient {
        @GetMapping("/back")
        String describe();
    }

    public static class Background {
        @Async
        public Future<String> run(Supplier<String> task) {
            return CompletableFuture.completedFuture(task.get());
        }
    }
}
