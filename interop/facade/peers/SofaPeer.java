import com.alipay.sofa.rpc.config.ConsumerConfig;
import com.alipay.sofa.rpc.config.ProviderConfig;
import com.alipay.sofa.rpc.config.ServerConfig;
import com.shop.api.Orders;

/** `provide` or `compare`, over Bolt with fixed addresses. */
public final class SofaPeer {
    public static void main(String[] arguments) throws Exception {
        if (arguments[0].equals("provide")) {
            ServerConfig server = new ServerConfig().setHost("127.0.0.1").setPort(20880);
            new ProviderConfig<Orders>().setInterfaceId(Orders.class.getName()).setRef(Shop.create(key -> null)).setServer(server).export();
            System.out.println("READY");
            Thread.currentThread().join();
        }

        Comparison.run(Cases.of(refer("127.0.0.1:20880", null)), Cases.of(refer("192.0.2.1:12200", "rust")));
        Runtime.getRuntime().halt(0);
    }

    private static Orders refer(String address, String uniqueId) {
        ConsumerConfig<Orders> consumer = new ConsumerConfig<Orders>().setInterfaceId(Orders.class.getName());
        if (uniqueId != null) {
            consumer.setUniqueId(uniqueId);
        }
        return consumer.setDirectUrl("bolt://" + address).setTimeout(20_000).refer();
    }
}
