package com.diwan.spring;

import java.lang.reflect.Method;
import java.util.Map;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Puts the mark of a WebFlux request into its Reactor context. In a gateway it removes the mark instead. */
final class ReactiveMarkFilter implements WebFilter, Ordered {
    /** The method's parameter is an Object before Spring 7, and a String since. */
    private static final Method REMOVE_HEADER = ReflectionUtils.findMethod(
            HttpHeaders.class, "remove", Map.class.isAssignableFrom(HttpHeaders.class) ? Object.class : String.class);

    private final boolean isGateway;

    ReactiveMarkFilter(boolean isGateway) {
        this.isGateway = isGateway;
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
        String header = exchange.getRequest().getHeaders().getFirst(Lane.HEADER);
        if (isGateway && header != null) {
            ServerHttpRequest unmarked = exchange.getRequest().mutate()
                    .headers(headers -> ReflectionUtils.invokeMethod(REMOVE_HEADER, headers, Lane.HEADER))
                    .build();
            return chain.filter(exchange.mutate().request(unmarked).build());
        }

        String mark = Lane.parse(header);
        Mono<Void> handling = chain.filter(exchange);
        return mark == null ? handling : handling.contextWrite(context -> context.put(Lane.HEADER, mark));
    }
}
