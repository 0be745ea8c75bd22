package com.diwan.interop.starter;

import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.web.client.RestClient;

@Profile("front")
@Configuration(proxyBeanMethods = false)
public class RestClientCaller {
    @Bean
    @LoadBalanced
    RestClient.Builder balancedRestClient() {
        return RestClient.builder();
    }

    @Bean
    Front.Caller restClient(@LoadBalanced RestClient.Builder builder) {
        RestClient client = builder.build();
        return () -> client.get().uri(Callers.URL).retrieve().body(String.class);
    }
}
