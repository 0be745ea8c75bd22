package com.diwan.spring;

import java.util.HashMap;
import java.util.Map;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** Adds the identity to the metadata of Spring Cloud's registration, when all properties are loaded. */
final class RegistrationLabels implements ApplicationContextInitializer<ConfigurableApplicationContext> {
    private static final String METADATA = Settings.DISCOVERY + "metadata";

    @Override
    public void initialize(ConfigurableApplicationContext context) {
        ConfigurableEnvironment environment = context.getEnvironment();
        Settings settings = new Settings(environment);
        // With bootstrap.yml, a refresh starts a temporary application and copies its property sources.
        boolean isRefresh = environment.getPropertySources().contains("refreshArgs");
        if (isRefresh || Settings.isBootstrap(environment) || !settings.isOn("diwan.enabled")) {
            return;
        }

        Map<String, String> labels = ConnectionLabels.finish(settings).labels();
        Integer executorPort = settings.port("xxl.job.executor.port", "xxl.job.port");
        Map<String, String> metadata = settings.map(METADATA);
        if (executorPort != null && executorPort > 0 && !metadata.containsKey(Identity.PORTS)) {
            labels.put(Identity.PORTS, executorPort.toString());
        }

        // The user's own entries stay in their source, where a refresh can change them.
        labels.entrySet().removeAll(metadata.entrySet());
        Map<String, Object> properties = new HashMap<>();
        labels.forEach((key, value) -> properties.put(METADATA + "[" + key + "]", value));
        environment.getPropertySources().addFirst(new MapPropertySource("diwan", properties));

        ShutdownDrain.disableDubboHook(settings);
    }
}
