package com.diwan.spring;

import org.apache.dubbo.registry.client.ServiceInstance;
import org.apache.dubbo.registry.client.ServiceInstanceCustomizer;
import org.apache.dubbo.rpc.model.ApplicationModel;

/** Labels Dubbo's registration by application, without changing the revision of its metadata. It is not an API. */
public final class DubboInstanceLabels implements ServiceInstanceCustomizer {
    @Override
    public void customize(ServiceInstance instance, ApplicationModel application) {
        LocalProcess process = LocalProcess.current();
        if (process != null) {
            instance.getMetadata().putAll(process.identity.dubboLabels());
            process.setHostIfUnknown(instance.getHost());
        }
    }

    /** Runs after the customizer that sets the host. */
    @Override
    public int getPriority() {
        return MIN_PRIORITY;
    }
}
