package com.diwan.spring;

import feign.Client;
import feign.Response;
import java.net.URI;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.loadbalancer.LoadBalancerClient;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.cloud.client.loadbalancer.reactive.LoadBalancedExchangeFilterFunction;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.cloud.openfeign.loadbalancer.FeignBlockingLoadBalancerClient;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.http.HttpMethod;
import org.springframework.http.HttpStatus;
import org.springframework.http.server.reactive.HttpHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.ClientResponse;
import org.springframework.web.reactive.function.client.WebClient;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/** One call for each client. It passes the real balancer, and ends in a transport that responds immediately. */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableFeignClients(clients = Calls.Stock.class)
class Calls {
    private static final String URL = "http://stock/tea";

    /** The host that the last call would have reached. */
    static volatile String lastHost;

    private final ApplicationContext context;

    Calls(ApplicationContext context) {
        this.context = context;
    }

    Map<String, Runnable> byClient() {
        RestTemplate template = new RestTemplate();
        template.getInterceptors().add(context.getBean(LoadBalancerInterceptor.class));
        template.getInterceptors().add((request, body, execution) -> {
            lastHost = request.getURI().getHost();
            return new Stubs.BlockingResponse();
        });

        WebClient webClient = WebClient.builder()
                .filter(context.getBean(LoadBalancedExchangeFilterFunction.class))
                .exchangeFunction(request -> {
                    lastHost = request.url().getHost();
                    return Mono.just(ClientResponse.create(HttpStatus.OK).build());
                })
                .build();
        HttpHandler gateway = context.getBean(HttpHandler.class);

        Map<String, Runnable> calls = new LinkedHashMap<>();
        calls.put("RestTemplate", () -> template.execute(URL, HttpMethod.GET, null, null));
        calls.put("Feign", context.getBean(Stock.class)::read);
        calls.put("WebClient", () -> webClient.get().uri(URL).retrieve().toBodilessEntity().block());
        calls.put("Gateway", () -> gateway.handle(Stubs.request(Lane.current() != null), new Stubs.Reply()).block());
        return calls;
    }

    @Bean
    Client feignTransport(LoadBalancerClient balancer, LoadBalancerClientFactory factory) {
        Client transport = (request, options) -> {
            lastHost = URI.create(request.url()).getHost();
            return Response.builder().status(200).request(request).build();
        };
        return new FeignBlockingLoadBalancerClient(transport, balancer, factory, List.of());
    }

    @Bean
    GatewayTransport gatewayTransport() {
        return new GatewayTransport();
    }

    @FeignClient("stock")
    interface Stock {
        @GetMapping("/tea")
        void read();
    }

    static final class GatewayTransport implements GlobalFilter, Ordered {
        @Override
        public int getOrder() {
            return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER + 1;
        }

        @Override
        public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
            lastHost = exchange.<URI>getAttribute(ServerWebExchangeUtils.GATEWAY_REQUEST_URL_ATTR).getHost();
            exchange.getResponse().setStatusCode(HttpStatus.OK);
            return Mono.empty();
        }
    }
}
