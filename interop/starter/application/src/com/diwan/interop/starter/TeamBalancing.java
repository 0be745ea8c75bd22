package com.diwan.interop.starter;

import org.springframework.cloud.loadbalancer.annotation.LoadBalancerClients;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;

/** A team's own balancer, which ignores the request and always chooses the first instance. */
@Profile("team-balancer")
@Configuration(proxyBeanMethods = false)
@LoadBalancerClients(defaultConfiguration = TeamBalancer.class)
public class TeamBalancing {
}
