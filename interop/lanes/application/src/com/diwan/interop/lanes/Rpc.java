package com.diwan.interop.lanes;

import com.alipay.sofa.rpc.config.ApplicationConfig;
import com.alipay.sofa.rpc.config.ConsumerConfig;
import com.alipay.sofa.rpc.config.ProviderConfig;
import com.alipay.sofa.rpc.config.RegistryConfig;
import com.alipay.sofa.rpc.config.ServerConfig;
import java.util.HashMap;
import java.util.Map;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/** Exports and references {@link Backend} without retries. Dubbo reads its other settings from system properties. */
final class Rpc {
    private static final int DUBBO_PORT = 20880;
    private static final int BOLT_PORT = 12200;

    private Rpc() {
    }

    static void export(Backend backend, String registeredIp, Map<String, String> labels) {
        ServiceConfig<Backend> service = new ServiceConfig<>();
        service.setInterface(Backend.class);
        service.setRef(backend);
        service.setWarmup(0);
        service.setParameters(new HashMap<>(labels));
        DubboBootstrap.getInstance().protocol(new ProtocolConfig("dubbo", DUBBO_PORT)).service(service).start();

        ServerConfig server = new ServerConfig().setProtocol("bolt").setHost("0.0.0.0").setPort(BOLT_PORT);
        new ProviderConfig<Backend>()
                .setApplication(new ApplicationConfig().setAppName("back"))
                .setInterfaceId(Backend.class.getName())
                .setRef(backend)
                .setParameters(new HashMap<>(labels))
                .setServer(server.setVirtualHost(registeredIp))
                .setRegistry(sofaRegistry())
                .export();
    }

    static Backend referenceDubbo() {
        ReferenceConfig<Backend> reference = new ReferenceConfig<>();
        reference.setInterface(Backend.class);
        reference.setCheck(false);
        reference.setRetries(0);
        reference.setTimeout(Application.TIMEOUT_MS);
        DubboBootstrap.getInstance().reference(reference).start();
        return reference.get();
    }

    static Backend referenceSofaRpc() {
        return new ConsumerConfig<Backend>()
                .setApplication(new ApplicationConfig().setAppName("front"))
                .setInterfaceId(Backend.class.getName())
                .setProtocol("bolt")
                .setCheck(false)
                .setTimeout(Application.TIMEOUT_MS)
                .setRegistry(sofaRegistry())
                .refer();
    }

    private static RegistryConfig sofaRegistry() {
        return new RegistryConfig().setProtocol("sofa").setAddress(System.getProperty("sofa.registry"));
    }
}
