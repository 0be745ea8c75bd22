package com.diwan.nacos3;

import com.alibaba.nacos.api.ai.listener.AbstractNacosAgentCardListener;
import com.alibaba.nacos.api.ai.listener.AbstractNacosAgentSpecListener;
import com.alibaba.nacos.api.ai.listener.AbstractNacosMcpServerListener;
import com.alibaba.nacos.api.ai.listener.AbstractNacosPromptListener;
import com.alibaba.nacos.api.ai.listener.NacosAgentCardEvent;
import com.alibaba.nacos.api.ai.listener.NacosAgentSpecEvent;
import com.alibaba.nacos.api.ai.listener.NacosMcpServerEvent;
import com.alibaba.nacos.api.ai.listener.NacosPromptEvent;
import com.alibaba.nacos.api.config.filter.IConfigFilter;
import com.alibaba.nacos.api.config.filter.IConfigFilterChain;
import com.alibaba.nacos.api.config.filter.IConfigRequest;
import com.alibaba.nacos.api.config.filter.IConfigResponse;
import com.alibaba.nacos.api.config.listener.AbstractListener;
import com.alibaba.nacos.api.config.listener.ConfigFuzzyWatchChangeEvent;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.listener.EventListener;
import com.alibaba.nacos.api.naming.listener.FuzzyWatchChangeEvent;
import com.alibaba.nacos.client.naming.selector.NamingSelectorFactory;
import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;

/** Listeners, filters and selectors. Each keeps its identity between calls, and records the events it receives. */
final class Callbacks {
    private final Map<String, Object> callbacks = new HashMap<>();
    private final Map<String, List<JsonNode>> events = new HashMap<>();

    Object get(JsonNode argument) {
        return callbacks.computeIfAbsent(argument.get("@callback").asText(), name -> {
            List<JsonNode> received = events(name);
            return create(argument.get("kind").asText(), event -> received.add(Json.of(event)));
        });
    }

    List<JsonNode> events(String name) {
        return events.computeIfAbsent(name, unused -> new CopyOnWriteArrayList<>());
    }

    private static Object create(String kind, Consumer<Object> record) {
        return switch (kind) {
            case "config" -> new AbstractListener() {
                @Override
                public void receiveConfigInfo(String content) {
                    record.accept(content);
                }
            };
            case "config-watch" -> new com.alibaba.nacos.api.config.listener.AbstractFuzzyWatchEventWatcher() {
                @Override
                public void onEvent(ConfigFuzzyWatchChangeEvent event) {
                    record.accept(event);
                }
            };
            case "config-filter" -> new RecordingFilter(record);
            case "naming" -> (EventListener) record::accept;
            case "naming-watch" -> new com.alibaba.nacos.api.naming.listener.AbstractFuzzyWatchEventWatcher() {
                @Override
                public void onEvent(FuzzyWatchChangeEvent event) {
                    record.accept(event);
                }
            };
            case "zone-selector" -> NamingSelectorFactory.newMetadataSelector(Map.of("zone", "east"));
            case "mcp" -> new AbstractNacosMcpServerListener() {
                @Override
                public void onEvent(NacosMcpServerEvent event) {
                    record.accept(event);
                }
            };
            case "agent" -> new AbstractNacosAgentCardListener() {
                @Override
                public void onEvent(NacosAgentCardEvent event) {
                    record.accept(event);
                }
            };
            case "agent-spec" -> new AbstractNacosAgentSpecListener() {
                @Override
                public void onEvent(NacosAgentSpecEvent event) {
                    record.accept(event);
                }
            };
            case "prompt" -> new AbstractNacosPromptListener() {
                @Override
                public void onEvent(NacosPromptEvent event) {
                    record.accept(event);
                }
            };
            default -> throw new IllegalArgumentException("unknown kind of callback: " + kind);
        };
    }

    private record RecordingFilter(Consumer<Object> record) implements IConfigFilter {
        @Override
        public void init(Properties properties) {
        }

        @Override
        public void doFilter(IConfigRequest request, IConfigResponse response, IConfigFilterChain chain)
            throws NacosException {
            record.accept(request != null ? request.getParameter("content") : response.getParameter("content"));
            chain.doFilter(request, response);
        }

        @Override
        public int getOrder() {
            return 1;
        }

        @Override
        public String getFilterName() {
            return "recording";
        }
    }
}
