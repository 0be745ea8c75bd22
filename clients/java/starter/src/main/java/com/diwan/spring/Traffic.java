package com.diwan.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.stream.Collectors;

/** Counts the outgoing calls of the last minute, by service and lane. */
final class Traffic {
    static final int METERS_MAX = 2000;

    private static final String BASE = "base";
    private static final long WINDOW_NS = TimeUnit.SECONDS.toNanos(60);
    private static final long[] BOUNDS_MS = {1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000};
    // A meter's counts are the latency buckets, followed by these two.
    private static final int ERRORS = BOUNDS_MS.length + 1;
    private static final int FALLBACKS = ERRORS + 1;
    private static final int COUNTS = FALLBACKS + 1;

    private final Map<String, Meter> meters = new ConcurrentHashMap<>();

    /** Records a call. The lane is null for an unmarked one. A marked one is a fallback unless it was for a member. */
    void record(String service, String lane, boolean isForMember, boolean isError, long durationNs) {
        Meter meter = findMeter(service, lane == null ? BASE : lane);
        if (meter == null) {
            return;
        }
        if (lane != null && !isForMember) {
            meter.counts.incrementAndGet(FALLBACKS);
            return;
        }

        int bucket = 0;
        while (bucket < BOUNDS_MS.length && durationNs > TimeUnit.MILLISECONDS.toNanos(BOUNDS_MS[bucket])) {
            bucket++;
        }
        meter.counts.incrementAndGet(bucket);
        if (isError) {
            meter.counts.incrementAndGet(ERRORS);
        }
    }

    /** Returns the entries of a report, and forgets idle meters and ended lanes. One thread calls it periodically. */
    List<Object> report(Set<String> lanes, long nowNs) {
        meters.values().removeIf(meter -> lanes.isEmpty() || !meter.lane.equals(BASE) && !lanes.contains(meter.lane));

        List<Object> entries = new ArrayList<>();
        for (Iterator<Meter> remaining = meters.values().iterator(); remaining.hasNext();) {
            Meter meter = remaining.next();
            long[] totals = meter.advance(nowNs);
            if (Arrays.stream(totals).sum() == 0) {
                remaining.remove();
            } else if (entries.size() < METERS_MAX) {
                entries.add(meter.describe(totals));
            }
        }
        return entries;
    }

    private Meter findMeter(String service, String lane) {
        String key = lane + ' ' + service;
        Meter meter = meters.get(key);
        if (meter != null || meters.size() >= METERS_MAX) {
            return meter;
        }
        return meters.computeIfAbsent(key, absent -> new Meter(service, lane));
    }

    private static final class Meter {
        final String service;
        final String lane;
        /** The counts since the last report. */
        final AtomicLongArray counts = new AtomicLongArray(COUNTS);
        /** The counts of earlier periods, by the time at which each ended. */
        final Map<Long, long[]> periods = new HashMap<>();

        Meter(String service, String lane) {
            this.service = service;
            this.lane = lane;
        }

        /** Ends the current period, and returns the totals of the window. */
        long[] advance(long nowNs) {
            long[] period = new long[COUNTS];
            Arrays.setAll(period, index -> counts.getAndSet(index, 0));
            periods.put(nowNs, period);
            periods.keySet().removeIf(endNs -> nowNs - endNs >= WINDOW_NS);

            long[] totals = new long[COUNTS];
            Arrays.setAll(totals, index -> periods.values().stream().mapToLong(earlier -> earlier[index]).sum());
            return totals;
        }

        Map<String, Object> describe(long[] totals) {
            long requests = Arrays.stream(totals, 0, ERRORS).sum();
            Map<String, Object> entry = new LinkedHashMap<>();
            entry.put("service", service);
            entry.put("lane", lane);
            entry.put("requests", requests);
            entry.put("fallbacks", totals[FALLBACKS]);
            // The two counts of a concurrent call can fall into different periods.
            entry.put("errors", Math.min(totals[ERRORS], requests));
            entry.put("latency_buckets", Arrays.stream(totals, 0, ERRORS).boxed().collect(Collectors.toList()));
            return entry;
        }
    }
}
