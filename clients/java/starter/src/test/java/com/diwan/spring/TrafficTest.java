package com.diwan.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Collections;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class TrafficTest {
    private static final Set<String> LANES = Collections.singleton("v2");

    private final Traffic traffic = new Traffic();

    @Test
    void aLaneCountsOnlyTheCallsOfItsMembersForAMinute() {
        traffic.record("stock", "v2", true, false, 1_000_000);
        traffic.record("stock", "v2", true, true, 6_000_000_000L);
        traffic.record("stock", "v2", false, true, 1);

        String expected = "[{'service':'stock','lane':'v2','requests':2,'fallbacks':1,'errors':1,"
                + "'latency_buckets':[1,0,0,0,0,0,0,0,0,0,0,0,1]}]";
        assertEquals(expected, report(0));
        assertEquals(expected, report(59));
        assertEquals("[]", report(60));
    }

    @Test
    void theNumberOfEntriesIsLimitedUntilTheyAreIdle() {
        for (int service = 0; service < 2 * Traffic.METERS_MAX; service++) {
            traffic.record("service-" + service, null, false, false, 1);
        }
        assertEquals(Traffic.METERS_MAX, traffic.report(LANES, 0).size());

        report(60);
        traffic.record("stock", null, false, false, 1);
        assertTrue(report(65).startsWith("[{'service':'stock','lane':'base','requests':1,"));
    }

    private String report(int seconds) {
        return Json.write(traffic.report(LANES, TimeUnit.SECONDS.toNanos(seconds))).replace('"', '\'');
    }
}
