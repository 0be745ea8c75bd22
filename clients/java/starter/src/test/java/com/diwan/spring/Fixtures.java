package com.diwan.spring;

import java.util.Map;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.MapConfigurationPropertySource;

/** Builds settings and documents from short texts. */
final class Fixtures {
    private Fixtures() {
    }

    /** Each property has the form KEY=VALUE. */
    static Settings settings(String... properties) {
        Map<String, String> values = Identity.parseLabels(String.join("\n", properties), "\n");
        return new Settings(new Binder(new MapConfigurationPropertySource(values)));
    }

    /** The JSON has single quotes. */
    static Map<String, Object> json(String text) {
        return Json.asObject(Json.parse(text.replace('\'', '"')));
    }

    static LaneDocument document(String text) {
        return new LaneDocument(json(text));
    }
}
