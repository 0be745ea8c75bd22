import com.shop.api.Orders;
import java.time.LocalDate;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.function.BiFunction;
import org.apache.dubbo.config.*;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.dubbo.rpc.service.*;

/** `provide PROTOCOL` or `compare`, with Dubbo's default serialization and registration. */
public final class DubboPeer {
    public static void main(String[] arguments) throws Exception {
        ApplicationConfig application = new ApplicationConfig(arguments[0]);
        application.setQosEnable(false);
        DubboBootstrap dubbo = DubboBootstrap.getInstance().application(application).registry(new RegistryConfig("nacos://127.0.0.1:8848"));

        if (arguments[0].equals("provide")) {
            dubbo.protocol(new ProtocolConfig(arguments[1], 20880)).service(service()).start();
            System.out.println("READY");
            Thread.currentThread().join();
        }

        dubbo.start();
        Comparison.run(cases(null), cases("rust"));
        Runtime.getRuntime().halt(0);
    }

    private static ServiceConfig<Orders> service() {
        MethodConfig slow = new MethodConfig();
        slow.setName("slow");
        slow.setTimeout(20_000);

        ServiceConfig<Orders> service = new ServiceConfig<>();
        service.setInterface(Orders.class);
        service.setRef(Shop.create(key -> RpcContext.getContext().getObjectAttachment(key)));
        service.setMethods(List.of(slow));
        service.setToken(true);
        return service;
    }

    private static <T> T refer(String group, String generic) {
        ReferenceConfig<T> reference = new ReferenceConfig<>();
        reference.setInterface("com.shop.api.Orders");
        reference.setGroup(group);
        reference.setGeneric(generic);
        reference.setTimeout(20_000);
        reference.setCheck(false);
        DubboBootstrap.getInstance().reference(reference);
        return reference.get();
    }

    private static Map<String, Callable<Object>> cases(String group) {
        Orders shop = refer(group, null);
        Map<String, Callable<Object>> cases = Cases.of(shop);
        cases.put("future", () -> shop.later(Cases.order()).get());
        cases.put("default-method", shop::greeting);
        cases.put("method-timeout", () -> shop.slow(4_000));
        cases.put("echo", () -> ((EchoService) shop).$echo("x"));

        for (var attachment : new TreeMap<>(Map.of("tenantId", "t1", "uid", 77L, "TX_XID", "x:1:2")).entrySet()) {
            cases.put("attachment-" + attachment.getKey(), () -> {
                RpcContext.getContext().setObjectAttachment(attachment.getKey(), attachment.getValue());
                return shop.attachment(attachment.getKey());
            });
        }
        addGenericCalls(cases, refer(group, "true"));
        return cases;
    }

    private static void addGenericCalls(Map<String, Callable<Object>> cases, GenericService shop) {
        BiFunction<String, Object, Object> field = (name, value) -> {
            Object order = shop.$invoke("order", new String[] {Orders.Order.class.getName()}, new Object[] {Cases.map(name, value)});
            return ((Map<?, ?>) order).get(name);
        };
        cases.put("generic-enum", () -> field.apply("state", "PAID"));
        cases.put("generic-decimal", () -> Cases.list(field.apply("amount", "19.80"), field.apply("amount", 19.8), field.apply("amount", 19)));
        cases.put("generic-long-as-text", () -> field.apply("id", "7"));
        cases.put("generic-date-as-text", () -> field.apply("created", "2024-02-29 10:00:01"));
        cases.put("generic-date-as-number", () -> field.apply("created", 1700000000123L));
        cases.put("generic-local-date-time", () -> field.apply("paidAt", "2024-02-29T10:00:01"));
        cases.put("generic-local-date", () -> field.apply("day", LocalDate.of(2024, 2, 29)));
        cases.put("generic-nested", () -> field.apply("lines", Cases.list(Cases.map("sku", "tea", "count", 2))));

        cases.put("generic-initialisers", () -> shop.$invoke("query", new String[] {Orders.Query.class.getName()}, new Object[] {Cases.map("text", "tea")}));
        cases.put("generic-without-types", () -> shop.$invoke("decimal", null, new Object[] {"1.50"}));
        cases.put("generic-async", () -> shop.$invokeAsync("who", new String[0], new Object[0]).get());
        cases.put("generic-exception", () -> {
            try {
                return shop.$invoke("refuse", new String[] {"int"}, new Object[] {1});
            } catch (GenericException expected) {
                return expected.getExceptionClass();
            }
        });
    }
}
