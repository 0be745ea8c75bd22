package com.diwan.spring;

import java.util.Collections;
import java.util.List;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.ConfigDataResource;
import org.springframework.core.Ordered;

/**
 * Sets the connection's labels just before Spring imports a configuration from Nacos. It resolves nothing, but only a
 * resolver can read application.yml at that time.
 */
final class ConfigImportObserver implements ConfigDataLocationResolver<ConfigDataResource>, Ordered {
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        if (location.hasPrefix("nacos:")) {
            Settings settings = new Settings(context.getBinder());
            if (settings.isOn("diwan.enabled")) {
                ConnectionLabels.announce(settings);
            }
        }
        return false;
    }

    @Override
    public List<ConfigDataResource> resolve(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return Collections.emptyList();
    }
}
