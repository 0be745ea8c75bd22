package com.diwan.nacos3;

import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.ai.AiFactory;
import com.alibaba.nacos.api.ai.AiService;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.lock.LockService;
import com.alibaba.nacos.api.naming.NamingMaintainService;
import com.alibaba.nacos.api.naming.NamingService;
import com.alibaba.nacos.maintainer.client.ai.AiMaintainerFactory;
import com.alibaba.nacos.maintainer.client.ai.AiMaintainerService;
import com.alibaba.nacos.maintainer.client.config.ConfigMaintainerFactory;
import com.alibaba.nacos.maintainer.client.config.ConfigMaintainerService;
import com.alibaba.nacos.maintainer.client.naming.NamingMaintainerFactory;
import com.alibaba.nacos.maintainer.client.naming.NamingMaintainerService;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Map;
import java.util.Properties;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.stream.Collectors;

/** The public interfaces of Nacos' clients, and their methods. */
final class Apis {
    private interface Factory {
        Object create(Properties properties) throws NacosException;
    }

    @SuppressWarnings("deprecation")
    private static final Map<Class<?>, Factory> FACTORIES = Map.of(
        ConfigService.class, NacosFactory::createConfigService,
        NamingService.class, NacosFactory::createNamingService,
        NamingMaintainService.class, NacosFactory::createMaintainService,
        LockService.class, NacosFactory::createLockService,
        AiService.class, AiFactory::createAiService,
        ConfigMaintainerService.class, ConfigMaintainerFactory::createConfigMaintainerService,
        NamingMaintainerService.class, NamingMaintainerFactory::createNamingMaintainerService,
        AiMaintainerService.class, AiMaintainerFactory::createAiMaintainerService);

    private Apis() {
    }

    static Class<?> named(String name) {
        return FACTORIES.keySet().stream().filter(api -> api.getSimpleName().equals(name)).findAny().orElseThrow();
    }

    static Object create(Class<?> api, Properties properties) throws NacosException {
        return FACTORIES.get(api).create(properties);
    }

    /** Returns whether a type is a client that another one hands out, as {@code AiMaintainerService.skill} does. */
    static boolean isPart(Class<?> type) {
        return type.isInterface() && type.getSimpleName().endsWith("MaintainerService");
    }

    static SortedSet<String> signatures() {
        SortedSet<String> signatures = new TreeSet<>();
        FACTORIES.keySet().forEach(api -> collect(api, signatures));
        return signatures;
    }

    static String signature(Method method) {
        return Arrays.stream(method.getParameterTypes())
            .map(Class::getSimpleName)
            .collect(Collectors.joining(
                ", ", method.getDeclaringClass().getSimpleName() + "." + method.getName() + "(", ")"));
    }

    private static void collect(Class<?> api, SortedSet<String> signatures) {
        for (Method method : api.getMethods()) {
            signatures.add(signature(method));
            Class<?> result = method.getReturnType();
            // A client that inherits from its part has the same methods, and delegates them to the part.
            if (isPart(result) && !result.isAssignableFrom(api)) {
                collect(result, signatures);
            }
        }
    }
}
