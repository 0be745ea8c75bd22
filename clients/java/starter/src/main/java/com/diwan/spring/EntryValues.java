package com.diwan.spring;

import java.net.Inet6Address;
import java.net.InetSocketAddress;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.util.StringUtils;

/** Reads the values that entry rules compare, in the spelling of Diwan's proxy. A missing value is null. */
final class EntryValues {
    private static final Pattern ZERO_GROUPS = Pattern.compile("(^|:)0(:0)+(:|$)");

    private EntryValues() {
    }

    static String cookie(String header, String name) {
        for (String pair : header == null ? new String[0] : header.split(";")) {
            String cookie = pair.trim();
            if (cookie.startsWith(name + "=")) {
                return cookie.substring(name.length() + 1);
            }
        }
        return null;
    }

    /** Returns the claim with this name, or else the nested claim with this dotted path. */
    static String claim(Map<?, ?> claims, String name) {
        Object value = claims;
        for (String key : claims.containsKey(name) ? new String[] {name} : name.split("\\.", -1)) {
            value = value instanceof Map ? ((Map<?, ?>) value).get(key) : null;
        }
        return value == null || value instanceof String ? (String) value : Json.write(value);
    }

    /** Returns the address in the form of RFC 5952. */
    static String address(InetSocketAddress peer) {
        if (peer == null || peer.isUnresolved()) {
            return peer == null ? null : peer.getHostString();
        }
        String address = peer.getAddress().getHostAddress();
        return peer.getAddress() instanceof Inet6Address ? compressZeros(address.split("%")[0]) : address;
    }

    private static String compressZeros(String address) {
        String compressed = address;
        int zerosMax = 0;
        for (Matcher run = ZERO_GROUPS.matcher(address); run.find();) {
            int zeros = StringUtils.countOccurrencesOf(run.group(), "0");
            if (zeros > zerosMax) {
                zerosMax = zeros;
                compressed = address.substring(0, run.start()) + "::" + address.substring(run.end());
            }
        }
        return compressed;
    }
}
