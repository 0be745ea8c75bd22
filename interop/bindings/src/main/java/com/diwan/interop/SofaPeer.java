package com.diwan.interop;

import static com.diwan.interop.KitchenClient.equal;

import com.alipay.sofa.rpc.config.ConsumerConfig;
import com.alipay.sofa.rpc.config.ProviderConfig;
import com.alipay.sofa.rpc.config.ServerConfig;
import com.alipay.sofa.rpc.transport.SofaStreamObserver;
import com.diwan.interop.pb.SofaPbBeltTriple.IPbBelt;
import com.diwan.interop.pb.SofaPbKitchenTriple.IPbKitchen;
import java.util.Set;
import org.apache.dubbo.common.stream.StreamObserver;

/** SOFARPC over Triple and REST: {@code server TRIPLE_PORT REST_PORT} or {@code client PORT CALLS SKIPPED_CASES}. */
public final class SofaPeer {
    public static void main(String[] args) throws Exception {
        System.setProperty("invoke.baggage.enable", "true");
        // The default of 4 MiB is too small for the largest cases.
        System.setProperty("transport.grpc.maxInboundMessageSize", "67108864");
        if (args[0].equals("server")) {
            serve(Integer.parseInt(args[1]), Integer.parseInt(args[2]));
        } else {
            System.exit(call("127.0.0.1:" + args[1], Integer.parseInt(args[2])).run(Set.of(), Set.of(args[3].split(","))) ? 0 : 1);
        }
    }

    private static void serve(int triplePort, int restPort) throws InterruptedException {
        ServerConfig triple = new ServerConfig().setProtocol("tri").setHost("127.0.0.1").setPort(triplePort);
        export(triple, Kitchen.class, new KitchenImpl(), null);
        export(triple, Kitchen.class, new KitchenImpl(), "annex");
        export(triple, SofaBelt.class, new SofaBeltImpl(), null);
        export(triple, IPbKitchen.class, new SofaStubs.KitchenStub(), null);
        export(triple, IPbBelt.class, new SofaStubs.BeltStub(), null);
        export(new ServerConfig().setProtocol("rest").setHost("127.0.0.1").setPort(restPort), Menu.class, new MenuImpl(), null);
        System.out.println("listening");
        Thread.currentThread().join();
    }

    private static <T> void export(ServerConfig server, Class<T> type, T service, String uniqueId) {
        new ProviderConfig<T>().setInterfaceId(type.getName()).setUniqueId(uniqueId).setRef(service).setServer(server).setRegister(false).export();
    }

    private static <T> T refer(Class<T> type, String protocol, String address, String uniqueId) {
        return new ConsumerConfig<T>().setInterfaceId(type.getName()).setUniqueId(uniqueId).setProtocol(protocol)
            .setDirectUrl(protocol + "://" + address).setRegister(false).setTimeout(20_000).refer();
    }

    static void fails(String part, KitchenClient.Case call) {
        try {
            call.run();
        } catch (Throwable thrown) {
            String messages = thrown + " " + thrown.getCause();
            KitchenClient.isTrue(part + " in " + messages, messages.contains(part));
            return;
        }
        throw new KitchenClient.Wrong("a result instead of an error");
    }

    private static KitchenClient call(String address, int calls) {
        Kitchen kitchen = refer(Kitchen.class, "tri", address, null);
        KitchenClient client = new KitchenClient(kitchen, calls, 1);
        client.add("error-texts", () -> fails("closed", () -> kitchen.refuse("closed", 451)));
        client.add("unknown-service", () -> fails("cannot find service", () -> refer(Kitchen.class, "tri", address, "nowhere").counter()));
        client.add("unique-id", () -> {
            Kitchen annex = refer(Kitchen.class, "tri", address, "annex");
            long main = kitchen.counter();
            long before = annex.counter();
            annex.add(3);
            equal(main + "," + (before + 3), kitchen.counter() + "," + annex.counter());
        });
        SofaBelt belt = refer(SofaBelt.class, "tri", address, null);
        BeltCases.add(client, new Belt() {
            @Override
            public void serve(Integer count, StreamObserver<Dish> dishes) {
                belt.serve(count, Observer.ofDubbo(dishes));
            }

            @Override
            public StreamObserver<Dish> remake(StreamObserver<Dish> remade) {
                return Observer.ofSofa(belt.remake(Observer.ofDubbo(remade)));
            }

            @Override
            public StreamObserver<Integer> sum(StreamObserver<Long> total) {
                return Observer.ofSofa(belt.sum(Observer.ofDubbo(total)));
            }
        });
        SofaStubs.addCases(client, refer(IPbKitchen.class, "tri", address, null), refer(IPbBelt.class, "tri", address, null));
        Menu menu = refer(Menu.class, "rest", address, null);
        Menu local = new MenuImpl();
        client.add("rest", () -> {
            for (int number : new int[] {-1, 0, 3, 77}) {
                equal(Text.of(local.find(number, null)), Text.of(menu.find(number, null)));
            }
            equal(Text.of(local.find(2, "a b&\u4e2d")), Text.of(menu.find(2, "a b&\u4e2d")));
            equal(Text.of(local.remake(Samples.dish(5))), Text.of(menu.remake(Samples.dish(5))));
            equal("7=\"\u4e2d", menu.note("7", "\"\u4e2d"));
            menu.remove(1);
            fails("500", () -> menu.remove(-1));
        });
        return client;
    }

    public static final class SofaBeltImpl implements SofaBelt {
        private final Belt belt = new BeltImpl();

        @Override
        public void serve(Integer count, SofaStreamObserver<Dish> dishes) {
            belt.serve(count, Observer.ofSofa(dishes));
        }

        @Override
        public SofaStreamObserver<Dish> remake(SofaStreamObserver<Dish> remade) {
            return Observer.ofDubbo(belt.remake(Observer.ofSofa(remade)));
        }

        @Override
        public SofaStreamObserver<Integer> sum(SofaStreamObserver<Long> total) {
            return Observer.ofDubbo(belt.sum(Observer.ofSofa(total)));
        }
    }

    public static final class MenuImpl implements Menu {
        @Override
        public Dish find(int number, String name) {
            Dish dish = number < 0 ? null : Samples.dish(number);
            if (dish != null && name != null) {
                dish.name = name;
            }
            return dish;
        }

        @Override
        public Dish remake(Dish dish) {
            return new KitchenImpl().remake(dish);
        }

        @Override
        public String note(String key, String text) {
            return key + "=" + text;
        }

        @Override
        public void remove(int number) {
            if (number < 0) {
                throw new IllegalStateException("sold out");
            }
        }
    }
}
