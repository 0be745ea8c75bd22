package com.diwan.nacos3;

import com.alibaba.nacos.NacosServerBasicApplication;
import com.alibaba.nacos.NacosServerWebApplication;
import com.alibaba.nacos.console.NacosConsole;
import com.alibaba.nacos.core.listener.startup.NacosStartUp;
import com.alibaba.nacos.core.listener.startup.NacosStartUpManager;
import com.alibaba.nacos.sys.env.DeploymentType;
import com.alibaba.nacos.sys.env.EnvUtil;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;

/** Starts Nacos' three Spring contexts. The published modules contain no main class. */
public final class Server {
    private Server() {
    }

    public static void main(String[] arguments) {
        EnvUtil.setDeploymentType(DeploymentType.MERGED);

        ConfigurableApplicationContext core =
            phase(NacosStartUp.CORE_START_UP_PHASE, NacosServerBasicApplication.class)
                .web(WebApplicationType.NONE)
                .run(arguments);
        phase(NacosStartUp.WEB_START_UP_PHASE, NacosServerWebApplication.class).parent(core).run(arguments);
        phase(NacosStartUp.CONSOLE_START_UP_PHASE, NacosConsole.class).parent(core).run(arguments);
    }

    private static SpringApplicationBuilder phase(String name, Class<?> application) {
        NacosStartUpManager.start(name);
        return new SpringApplicationBuilder(application);
    }
}
