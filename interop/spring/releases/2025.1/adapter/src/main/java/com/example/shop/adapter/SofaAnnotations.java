package com.example.shop.adapter;

import com.alipay.sofa.rpc.config.ApplicationConfig;
import com.alipay.sofa.rpc.config.ConsumerConfig;
import com.alipay.sofa.rpc.config.ProviderConfig;
import com.alipay.sofa.rpc.config.RegistryConfig;
import com.alipay.sofa.rpc.config.ServerConfig;
import com.alipay.sofa.runtime.api.annotation.SofaReference;
import com.alipay.sofa.runtime.api.annotation.SofaService;
import java.net.URI;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.env.Environment;
import org.springframework.util.ReflectionUtils;

/** Implements two of SOFABoot's annotations with SOFARPC's API, because SOFABoot 4 needs Spring Boot 3. */
final class SofaAnnotations implements BeanPostProcessor {
    private final Environment settings;

    SofaAnnotations(Environment settings) {
        this.settings = settings;
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        SofaService service = bean.getClass().getAnnotation(SofaService.class);
        if (service != null) {
            export(bean, service);
        }

        ReflectionUtils.doWithFields(bean.getClass(), field -> {
            ReflectionUtils.makeAccessible(field);
            field.set(bean, refer(field.getType(), field.getAnnotation(SofaReference.class)));
        }, field -> field.isAnnotationPresent(SofaReference.class));
        return bean;
    }

    private void export(Object bean, SofaService service) {
        int port = settings.getRequiredProperty("sofa.boot.rpc.bolt-port", Integer.class);
        new ProviderConfig<>()
                .setApplication(application())
                .setRegistry(registry())
                .setInterfaceId(service.interfaceType().getName())
                .setRef(bean)
                .setServer(new ServerConfig().setPort(port))
                .export();
    }

    private Object refer(Class<?> type, SofaReference reference) {
        return new ConsumerConfig<>()
                .setApplication(application())
                .setRegistry(registry())
                .setInterfaceId(type.getName())
                .setTimeout(reference.binding().timeout())
                .refer();
    }

    private ApplicationConfig application() {
        return new ApplicationConfig().setAppName(settings.getRequiredProperty("spring.application.name"));
    }

    private RegistryConfig registry() {
        URI address = URI.create(settings.getRequiredProperty("sofa.boot.rpc.registry-address"));
        return new RegistryConfig().setProtocol(address.getScheme()).setAddress(address.getAuthority());
    }
}
