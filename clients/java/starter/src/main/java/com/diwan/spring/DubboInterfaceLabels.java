package com.diwan.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.List;
import org.apache.dubbo.common.URL;
import org.apache.dubbo.registry.Registry;
import org.apache.dubbo.registry.RegistryFactory;

/**
 * Labels Dubbo's registrations by interface. It is not an API. It wraps the registry, because a parameter of the
 * provider would give each process another revision of the application's metadata.
 */
public final class DubboInterfaceLabels implements RegistryFactory {
    private static final List<String> REGISTERING_METHODS =
            Arrays.asList("register", "unregister", "reExportRegister", "reExportUnregister");

    private final RegistryFactory factory;

    public DubboInterfaceLabels(RegistryFactory factory) {
        this.factory = factory;
    }

    @Override
    public Registry getRegistry(URL address) {
        Registry registry = factory.getRegistry(address);
        LocalProcess process = LocalProcess.current();
        if (registry == null || process == null || !"nacos".equals(address.getProtocol())) {
            return registry;
        }

        Class<?>[] types = {Registry.class};
        return (Registry) Proxy.newProxyInstance(Registry.class.getClassLoader(), types, (proxy, method, arguments) -> {
            if (method.getName().equals("equals")) {
                return proxy == arguments[0];
            }
            if (REGISTERING_METHODS.contains(method.getName())) {
                arguments[0] = label((URL) arguments[0], process);
            }
            try {
                return method.invoke(registry, arguments);
            } catch (InvocationTargetException failure) {
                throw failure.getCause();
            }
        });
    }

    private static URL label(URL url, LocalProcess process) {
        if ("consumer".equals(url.getProtocol())) {
            return url;
        }
        process.setHostIfUnknown(url.getHost());
        return url.addParameters(process.identity.dubboLabels());
    }
}
