package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class IdentityTest {
    private static final String ORDER = "spring.application.name=order";

    @AfterEach
    void forgetLabels() {
        System.clearProperty(ConnectionLabels.PROPERTY);
    }

    @Test
    void theNameIsStableUnlessThePortIsRandom() {
        assertEquals("order-8080", name(ORDER));
        assertEquals("order-81", name(ORDER, "server.port=81"));
        assertTrue(name(ORDER, "server.port=0").matches("order-[0-9a-f]{8}"));
        assertTrue(name(ORDER, "server.port=81", "spring.main.web-application-type=none")
                .matches("order-[0-9a-f]{8}"));
    }

    @Test
    void aChosenNameIsKept() {
        assertEquals("a", name(ORDER, "diwan.instance=a"));
        assertEquals("b", name(ORDER, "spring.cloud.nacos.discovery.metadata[diwan.instance]=b"));
        assertEquals("c", name(ORDER, "dubbo.labels=x=y;diwan.instance=c"));
    }

    @Test
    void aPortFromNacosDoesNotRenameAConnectedProcess() {
        ConnectionLabels.announce(Fixtures.settings(ORDER));
        assertEquals("order-8080", ConnectionLabels.finish(Fixtures.settings(ORDER, "server.port=81")).name);
        assertEquals("order-82", ConnectionLabels.finish(Fixtures.settings(ORDER, "server.port=82")).name);
    }

    @Test
    void aRefreshDoesNotRenameTheRunningProcess() {
        ConnectionLabels.finish(Fixtures.settings(ORDER));
        LocalProcess running = new LocalProcess(Fixtures.settings(ORDER));
        ConnectionLabels.announce(Fixtures.settings(ORDER, "server.port=81"));
        running.destroy();

        assertTrue(System.getProperty(ConnectionLabels.PROPERTY).contains("diwan.instance=order-8080"));
    }

    @Test
    void theConnectionHasValidLabelsAndTheUsersOwn() {
        System.setProperty(ConnectionLabels.PROPERTY, "team=own");
        ConnectionLabels.finish(Fixtures.settings(ORDER, "diwan.labels.earlier=run"));
        ConnectionLabels.finish(Fixtures.settings(ORDER, "server.port=81", "diwan.labels.team=other",
                "diwan.labels.list=a,b=c", "spring.cloud.nacos.discovery.metadata.version=v2",
                "spring.cloud.nacos.discovery.ip=10.0.0.7"));

        assertEquals("diwan.address=10.0.0.7,diwan.instance=order-81,diwan.ports=81,"
                + "namespace=public,service=order,team=own,version=v2",
                System.getProperty(ConnectionLabels.PROPERTY).replaceFirst("diwan.process=[0-9a-f]{32},", ""));
    }

    @Test
    void aLabelCannotChangeADubboService() {
        Map<String, String> labels = new Identity(Fixtures.settings("diwan.labels.version=v2"), null).dubboLabels();
        assertEquals("v2", labels.get("diwan.label.version"));
        assertNull(labels.get("version"));
    }

    private static String name(String... properties) {
        return new Identity(Fixtures.settings(properties), null).name;
    }
}
