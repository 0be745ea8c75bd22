import com.shop.api.Orders;
import java.lang.reflect.Proxy;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/** The Java implementation of the facade. */
final class Shop {
    static Orders create(Function<String, Object> attachments) {
        Class<?>[] interfaces = {Orders.class};
        return (Orders) Proxy.newProxyInstance(Orders.class.getClassLoader(), interfaces,
                (proxy, method, arguments) -> respond(method.getName(), arguments, attachments));
    }

    private static Object respond(String method, Object[] arguments, Function<String, Object> attachments) throws Exception {
        return switch (method) {
            case "who", "greeting", "toString" -> "java";
            case "hashCode" -> 1;
            case "equals" -> false;
            case "attachment" -> String.valueOf(attachments.apply((String) arguments[0]));
            case "later" -> CompletableFuture.supplyAsync(() -> arguments[0]);
            case "find" -> arguments[0].getClass().getSimpleName() + arguments.length;
            case "join" -> String.join("+", (String[]) arguments[0]);
            case "refuse" -> throw new Orders.Refused((int) arguments[0], "refused");
            case "biz", "unchecked" -> throw new Orders.BizException((int) arguments[0], "sold out");
            case "slow" -> {
                Thread.sleep((int) arguments[0]);
                yield "done";
            }
            default -> arguments[0];
        };
    }

    private Shop() {}
}
