package com.diwan.spring;

import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.context.ApplicationListener;

/** Sets the connection's labels after Spring has read bootstrap.yml, and before the configuration client connects. */
final class EnvironmentListener implements ApplicationListener<ApplicationEnvironmentPreparedEvent> {
    @Override
    public void onApplicationEvent(ApplicationEnvironmentPreparedEvent event) {
        Settings settings = new Settings(event.getEnvironment());
        boolean readsNacos = settings.isOn("spring.cloud.nacos.config.enabled")
                && Settings.hasClass("com.alibaba.cloud.nacos.NacosConfigManager");
        if (Settings.isBootstrap(event.getEnvironment()) && readsNacos && settings.isOn("diwan.enabled")) {
            ConnectionLabels.announce(settings);
        }
    }
}
