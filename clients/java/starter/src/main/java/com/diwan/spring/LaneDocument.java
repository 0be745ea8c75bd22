package com.diwan.spring;

import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;

/** The lanes as a node has described them for this process. It is immutable. */
final class LaneDocument {
    static final LaneDocument EMPTY = new LaneDocument(Collections.emptyMap());

    final String version;
    /** The lane of which this process is a member, or null. */
    final String ownLane;
    final Map<String, ActiveLane> lanes = new LinkedHashMap<>();
    private final Map<String, Set<Object>> withheld = new HashMap<>();

    LaneDocument(Map<String, Object> json) {
        version = (String) json.getOrDefault("version", "");
        ownLane = Lane.parse(json.get("own_lane"));
        for (Object item : Json.asArray(json.get("lanes"))) {
            ActiveLane lane = new ActiveLane(Json.asObject(item));
            lanes.put(lane.name, lane);
        }
        Json.asObject(json.get("withheld"))
                .forEach((service, endpoints) -> withheld.put(service, new HashSet<>(Json.asArray(endpoints))));
    }

    /** Returns the mark for the calls that are made for a request with this mark. Both can be null. */
    String outgoingMark(String requestMark) {
        return requestMark == null ? ownLane : requestMark;
    }

    /** Returns the lane of a call with this mark, or null for the base. An unknown mark is ignored. */
    ActiveLane laneOf(String mark) {
        ActiveLane lane = lanes.get(mark);
        return lane == null ? lanes.get(ownLane) : lane;
    }

    /** Returns the endpoints, as IP:PORT, that only the calls of their own lane may reach. */
    Set<Object> withheld(String service) {
        return withheld.getOrDefault(service, Collections.emptySet());
    }

    boolean isMemberOfOtherLane(String service, String host, int port) {
        return lanes.values().stream()
                .filter(lane -> !lane.name.equals(ownLane))
                .flatMap(lane -> lane.members(service).stream())
                .anyMatch(member -> member.port == port && member.ip.equals(host));
    }

    boolean hasClaimEntry() {
        return lanes.values().stream().anyMatch(lane -> lane.entry != null && "claim".equals(lane.entry.source));
    }

    /** Returns the lane that a request enters, or null. A listed value takes precedence over a percentage. */
    String selectLane(Function<EntryRule, String> readValue) {
        String byShare = null;
        for (ActiveLane lane : lanes.values()) {
            String value = lane.entry == null ? null : readValue.apply(lane.entry);
            if (value == null) {
                continue;
            }

            if (lane.entry.values.contains(value)) {
                return lane.name;
            }
            if (byShare == null && !value.isEmpty() && EntryRule.isInShare(lane.name, value, lane.entry.percent)) {
                byShare = lane.name;
            }
        }
        return byShare;
    }

    static final class ActiveLane {
        final String name;
        final boolean isStrict;
        final EntryRule entry;
        private final Map<String, List<Member>> members = new HashMap<>();

        ActiveLane(Map<String, Object> json) {
            name = Objects.requireNonNull(Lane.parse(json.get("name")), "a lane has an invalid name");
            isStrict = Boolean.TRUE.equals(json.get("is_strict"));
            entry = json.get("entry") == null ? null : new EntryRule(Json.asObject(json.get("entry")));
            Json.asObject(json.get("members")).forEach((service, items) -> members.put(service,
                    Json.asArray(items).stream()
                            .map(item -> new Member(Json.asObject(item)))
                            .filter(member -> member.weight > 0)
                            .collect(Collectors.toList())));
        }

        List<Member> members(String service) {
            return members.getOrDefault(service, Collections.emptyList());
        }
    }

    static final class Member {
        final String ip;
        final int port;
        final double weight;
        /** The registration's metadata, with the keys that Spring Cloud Alibaba adds for its balancer. */
        final Map<String, String> metadata = new HashMap<>();

        Member(Map<String, Object> json) {
            ip = Objects.requireNonNull((String) json.get("ip"), "a member has no address");
            port = ((Number) json.get("port")).intValue();
            weight = ((Number) json.getOrDefault("weight", 1)).doubleValue();

            metadata.put("nacos.weight", String.valueOf(weight));
            metadata.put("nacos.healthy", "true");
            metadata.put("nacos.cluster", (String) json.getOrDefault("cluster", "DEFAULT"));
            Json.asObject(json.get("metadata")).forEach((key, value) -> metadata.put(key, (String) value));
        }
    }
}
