package com.diwan.spring;

import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/** The rule by which a gateway sends requests into one lane. It must agree with the crate diwan-core-rollout. */
final class EntryRule {
    private static final long FNV_OFFSET_BASIS = 0xcbf29ce484222325L;
    private static final long FNV_PRIME = 0x100000001b3L;

    /** One of header, cookie, claim and address. */
    final String source;
    final String name;
    final Set<Object> values;
    final int percent;

    EntryRule(Map<String, Object> json) {
        source = (String) json.get("source");
        name = (String) json.get("name");
        values = new HashSet<>(Json.asArray(json.get("values")));
        percent = ((Number) json.getOrDefault("percent", 0)).intValue();
    }

    static boolean isInShare(String lane, String value, int percent) {
        long hash = FNV_OFFSET_BASIS;
        for (byte octet : (lane + '\0' + value).getBytes(StandardCharsets.UTF_8)) {
            hash = (hash ^ octet & 0xff) * FNV_PRIME;
        }

        long mixed = (hash ^ hash >>> 32) * 0x9e3779b97f4a7c15L >>> 32;
        return mixed % 100 < percent;
    }
}
