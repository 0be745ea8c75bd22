package com.diwan.interop.starter;

import com.diwan.spring.Lane;
import java.time.Duration;
import java.util.List;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.gateway.route.RouteLocator;
import org.springframework.cloud.gateway.route.builder.RouteLocatorBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

/** The roles that run on WebFlux. */
final class Reactive {
    private Reactive() {
    }

    @Profile("gateway")
    @Configuration(proxyBeanMethods = false)
    static class Gateway {
        @Bean
        RouteLocator routes(RouteLocatorBuilder builder, Environment environment) {
            RouteLocatorBuilder.Builder routes = builder.routes();
            for (String service : List.of("front", "flux", "back")) {
                routes.route(route -> route.path("/" + service + "/**").uri("lb://" + service));
            }
            String fixedUrl = environment.getProperty("check.url");
            routes.route(route -> route.path("/fixed").filters(filters -> filters.setPath("/back")).uri(fixedUrl));
            return routes.build();
        }
    }

    @Profile("flux")
    @Configuration(proxyBeanMethods = false)
    static class Clients {
        @Bean
        @LoadBalanced
        WebClient.Builder balancedWebClient() {
            return WebClient.builder();
        }
    }

    @Profile("flux")
    @RestController
    static class Controller {
        private final WebClient client;

        Controller(@LoadBalanced WebClient.Builder builder) {
            client = builder.build();
        }

        @GetMapping("/flux/thread")
        Mono<String> readThreadMark() {
            return Mono.delay(Duration.ofMillis(1)).map(ignored -> "mark " + Lane.current());
        }

        /** The delay moves the call to another thread. */
        @GetMapping("/flux")
        Mono<String> call() {
            return Mono.delay(Duration.ofMillis(1))
                    .then(client.get().uri("http://back/back").retrieve().bodyToMono(String.class));
        }
    }
}
