package com.diwan.interop.lanes;

import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.listener.NamingEvent;
import com.alipay.sofa.registry.client.api.registration.PublisherRegistration;
import com.alipay.sofa.registry.client.api.registration.SubscriberRegistration;
import com.alipay.sofa.registry.client.provider.DefaultRegistryClient;
import com.alipay.sofa.registry.client.provider.DefaultRegistryClientConfigBuilder;
import java.util.List;

/**
 * Registers one instance with each of many stock clients. Every client also subscribes, and prints the size of each
 * list that it receives. The arguments are the number of clients for each protocol, and the nodes' addresses.
 */
public final class ManyClients {
    private static final int SESSION_HTTP_PORT = 9603;

    private ManyClients() {
    }

    public static void main(String[] arguments) throws NacosException, InterruptedException {
        List<String> hosts = List.of(arguments).subList(1, arguments.length);
        for (int number = 1; number <= Integer.parseInt(arguments[0]); number++) {
            startNacosClient(hosts, number);
            startSofaClient(hosts.get(0), number);
        }
        Thread.currentThread().join();
    }

    private static void startNacosClient(List<String> hosts, int number) throws NacosException {
        var client = NacosFactory.createNamingService(String.join(",", hosts));
        client.registerInstance("orders", "10.0.0." + number, 80);
        client.subscribe("orders", event -> print("nacos", number, ((NamingEvent) event).getInstances().size()));
    }

    private static void startSofaClient(String host, int number) {
        var settings = DefaultRegistryClientConfigBuilder.start().setRegistryEndpoint(host);
        var client = new DefaultRegistryClient(settings.setRegistryEndpointPort(SESSION_HTTP_PORT).build());
        client.init();
        client.register(new PublisherRegistration("prices"), "10.0.0." + number + ":12200");
        client.register(new SubscriberRegistration("prices", (name, data) ->
                print("sofa", number, data.getZoneData().values().stream().mapToInt(List::size).sum())));
    }

    private static void print(String protocol, int client, int size) {
        System.out.println("list " + protocol + " " + client + " " + size);
    }
}
