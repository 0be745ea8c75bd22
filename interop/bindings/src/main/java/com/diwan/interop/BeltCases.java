package com.diwan.interop;

import static com.diwan.interop.KitchenClient.equal;
import static com.diwan.interop.KitchenClient.isTrue;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.dubbo.common.stream.StreamObserver;

/** The cases of the three kinds of streams. */
final class BeltCases {
    private static final String END = "end of stream";
    private final BlockingQueue<String> events = new LinkedBlockingQueue<>();

    private <T> Observer<T> observer() {
        return new Observer<>(item -> events.add(Text.of(item)), error -> events.add(error.toString()), () -> events.add(END));
    }

    private String next() throws InterruptedException {
        return events.poll(20, TimeUnit.SECONDS);
    }

    static void add(KitchenClient client, Belt belt) {
        client.add("stream-server", () -> {
            BeltCases seen = new BeltCases();
            belt.serve(300, seen.observer());
            for (int i = 0; i < 300; i++) {
                equal(Text.of(Samples.dish(i)), seen.next());
            }
            equal(END, seen.next());
        });
        client.add("stream-error", () -> {
            BeltCases seen = new BeltCases();
            belt.serve(-1, seen.observer());
            String error = seen.next();
            isTrue("the message in " + error, error.contains("jammed"));
        });
        client.add("stream-client", () -> {
            BeltCases seen = new BeltCases();
            StreamObserver<Integer> numbers = belt.sum(seen.observer());
            for (int i = 1; i <= 100; i++) {
                numbers.onNext(i);
            }
            numbers.onCompleted();
            equal(Text.of(5050L) + END, seen.next() + seen.next());
        });
        client.add("stream-both", () -> {
            BeltCases seen = new BeltCases();
            StreamObserver<Dish> dishes = belt.remake(seen.observer());
            // Each response arrives before the next request is sent.
            for (int i = 0; i < 20; i++) {
                dishes.onNext(Samples.dish(i));
                equal(Text.of(new KitchenImpl().remake(Samples.dish(i))), seen.next());
            }
            dishes.onCompleted();
            equal(END, seen.next());
        });
    }
}
