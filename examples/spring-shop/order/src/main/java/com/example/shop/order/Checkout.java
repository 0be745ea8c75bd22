package com.example.shop.order;

import com.alipay.common.tracer.core.holder.SofaTraceContextHolder;
import com.alipay.common.tracer.core.span.SofaTracerSpan;
import com.alipay.sofa.runtime.api.annotation.SofaReference;
import com.alipay.sofa.runtime.api.annotation.SofaReferenceBinding;
import com.example.shop.api.AccountService;
import com.example.shop.api.PriceService;
import java.util.UUID;
import org.apache.dubbo.config.annotation.DubboReference;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.web.server.ResponseStatusException;

@Service
public class Checkout {
    public record Order(String id, String customer, String product, int quantity, long cents) {}

    private final JdbcTemplate database;
    private final StockClient stock;
    private final Pricing pricing;

    @DubboReference
    private PriceService prices;

    @SofaReference(jvmFirst = false, binding = @SofaReferenceBinding(bindingType = "bolt", timeout = 10_000))
    private AccountService accounts;

    public Checkout(JdbcTemplate database, StockClient stock, Pricing pricing) {
        this.database = database;
        this.stock = stock;
        this.pricing = pricing;
    }

    /** Writes to three databases. If a step fails, Seata undoes the steps before it. */
    @GlobalTransactional(name = "place-order")
    public Order place(String customer, String product, int quantity) {
        recordTransactionInTrace();
        if (quantity <= 0) {
            throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "the quantity must be positive");
        }
        Long price = prices.priceOf(product);
        if (price == null) {
            throw new ResponseStatusException(HttpStatus.NOT_FOUND, "unknown product");
        }
        long cents = price * quantity * (100 - pricing.discountPercent()) / 100;
        Order order = new Order(UUID.randomUUID().toString(), customer, product, quantity, cents);
        database.update("INSERT INTO orders (id, customer, product, quantity, cents) VALUES (?, ?, ?, ?, ?)",
                order.id(), customer, product, quantity, cents);
        if (!stock.reserve(product, quantity)) {
            throw new ResponseStatusException(HttpStatus.CONFLICT, "out of stock");
        }
        if (!accounts.debit(customer, cents)) {
            throw new ResponseStatusException(HttpStatus.PAYMENT_REQUIRED, "the balance is too low");
        }
        return order;
    }

    /** SOFATracer has no setting that records the ID of the transaction. The stock service shows the agent's setting. */
    private static void recordTransactionInTrace() {
        SofaTracerSpan span = SofaTraceContextHolder.getSofaTraceContext().getCurrentSpan();
        if (span != null) {
            span.setTag("seata.xid", RootContext.getXID());
        }
    }
}
