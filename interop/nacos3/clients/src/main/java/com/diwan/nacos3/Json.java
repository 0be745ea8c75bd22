package com.diwan.nacos3;

import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.exception.runtime.NacosRuntimeException;
import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.node.ObjectNode;

/** Converts results and exceptions to JSON. An object is represented by its fields, without derived properties. */
final class Json {
    static final ObjectMapper MAPPER = new ObjectMapper()
        .setVisibility(PropertyAccessor.FIELD, Visibility.ANY)
        .setVisibility(PropertyAccessor.GETTER, Visibility.NONE)
        .setVisibility(PropertyAccessor.IS_GETTER, Visibility.NONE)
        .disable(SerializationFeature.FAIL_ON_EMPTY_BEANS)
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES);

    private Json() {
    }

    static JsonNode of(Object value) {
        return value == null ? MAPPER.nullNode() : MAPPER.valueToTree(value);
    }

    static JsonNode describe(Throwable error) {
        ObjectNode description = MAPPER.createObjectNode();
        description.put("class", error.getClass().getSimpleName());
        description.put("message", error.getMessage());
        if (error instanceof NacosException checked) {
            description.put("code", checked.getErrCode());
        } else if (error instanceof NacosRuntimeException unchecked) {
            description.put("code", unchecked.getErrCode());
        }
        return description;
    }
}
