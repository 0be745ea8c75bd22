package com.diwan.interop;

import static com.diwan.interop.KitchenClient.equal;

import com.diwan.interop.pb.CookReply;
import com.diwan.interop.pb.CookRequest;
import com.diwan.interop.pb.SofaPbBeltTriple;
import com.diwan.interop.pb.SofaPbKitchenTriple;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.IntStream;

/** Servers and test cases for the protobuf services, on the stubs that SOFARPC's compiler generates. */
final class SofaStubs {
    private static final PbKitchen LOCAL = new PbKitchenImpl();

    static void addCases(KitchenClient client, SofaPbKitchenTriple.IPbKitchen kitchen, SofaPbBeltTriple.IPbBelt belt) {
        CookRequest full = KitchenClient.cookRequest();
        client.add("protobuf", () -> {
            for (CookRequest request : List.of(CookRequest.getDefaultInstance(), full)) {
                equal(LOCAL.cook(request), kitchen.cook(request));
            }
        });
        client.add("protobuf-error", () -> SofaPeer.fails("no fish", () -> kitchen.refuse(CookRequest.newBuilder().setDish("fish").build())));
        client.add("protobuf-server-stream", () -> {
            List<Integer> portions = new ArrayList<>();
            belt.repeat(CookRequest.newBuilder().setPortions(500).build()).forEachRemaining(reply -> portions.add(reply.getPortions()));
            equal(IntStream.range(0, 500).boxed().toList(), portions);
        });
        List<CookRequest> requests = List.of(full, CookRequest.newBuilder().setPortions(8).build());
        client.add("protobuf-client-stream", () -> equal(List.of(portions(7)), exchange(belt::total, requests)));
        client.add("protobuf-both-streams", () -> equal(requests.stream().map(LOCAL::cook).toList(), exchange(belt::cookEach, requests)));
    }

    /** Sends the requests on a new stream, and returns all responses. */
    private static List<CookReply> exchange(Function<StreamObserver<CookReply>, StreamObserver<CookRequest>> method, List<CookRequest> requests)
        throws Exception {
        List<CookReply> replies = new ArrayList<>();
        CompletableFuture<List<CookReply>> done = new CompletableFuture<>();
        StreamObserver<CookRequest> stream = method.apply(new Observer<>(replies::add, done::completeExceptionally, () -> done.complete(replies)));
        requests.forEach(stream::onNext);
        stream.onCompleted();
        return done.get(20, TimeUnit.SECONDS);
    }

    private static CookReply portions(int portions) {
        return CookReply.newBuilder().setPortions(portions).build();
    }

    public static final class KitchenStub extends SofaPbKitchenTriple.PbKitchenImplBase {
        @Override
        public void cook(CookRequest request, StreamObserver<CookReply> replies) {
            replies.onNext(LOCAL.cook(request));
            replies.onCompleted();
        }

        @Override
        public void refuse(CookRequest request, StreamObserver<CookReply> replies) {
            replies.onError(Status.UNKNOWN.withDescription("no " + request.getDish()).asException());
        }
    }

    public static final class BeltStub extends SofaPbBeltTriple.PbBeltImplBase {
        @Override
        public void repeat(CookRequest request, StreamObserver<CookReply> replies) {
            IntStream.range(0, request.getPortions()).mapToObj(SofaStubs::portions).forEach(replies::onNext);
            replies.onCompleted();
        }

        @Override
        public StreamObserver<CookRequest> total(StreamObserver<CookReply> replies) {
            int[] sum = {0};
            return new Observer<>(request -> sum[0] += request.getPortions(), replies::onError, () -> {
                replies.onNext(portions(sum[0]));
                replies.onCompleted();
            });
        }

        @Override
        public StreamObserver<CookRequest> cookEach(StreamObserver<CookReply> replies) {
            return new Observer<>(request -> replies.onNext(LOCAL.cook(request)), replies::onError, replies::onCompleted);
        }
    }
}
