import com.alibaba.cola.dto.MultiResponse;
import com.alibaba.cola.dto.PageResponse;
import com.alibaba.cola.dto.SingleResponse;
import com.github.pagehelper.PageInfo;
import com.shop.api.Orders;
import com.shop.api.Orders.*;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;

/** The calls that do not depend on an RPC framework. */
final class Cases {
    static Map<String, Callable<Object>> of(Orders shop) {
        Map<String, Callable<Object>> cases = new LinkedHashMap<>();
        addMethods(cases, shop);
        addObjects(cases, shop);
        addWrappers(cases, shop);
        addScalars(cases, shop);
        addCollections(cases, shop);
        return cases;
    }

    private static void addMethods(Map<String, Callable<Object>> cases, Orders shop) {
        cases.put("who", shop::who);
        cases.put("overloads", () -> shop.find(1) + shop.find("a") + shop.find(1L, State.NEW));
        cases.put("inherited", () -> list(shop.save(order()), shop.key(5L)));
        cases.put("varargs", () -> shop.join("a", "b"));
        cases.put("exception-checked", () -> thrownBy(() -> shop.refuse(41)));
        cases.put("exception-declared", () -> thrownBy(() -> shop.biz(42)));
        cases.put("exception-undeclared", () -> thrownBy(() -> shop.unchecked(43)));
    }

    private static void addObjects(Map<String, Callable<Object>> cases, Orders shop) {
        cases.put("order", () -> shop.order(order()));
        cases.put("order-empty", () -> shop.order(new Order()));
        cases.put("order-null", () -> shop.order(null));
        cases.put("same-twice", () -> shop.orders(new ArrayList<>(Collections.nCopies(2, order()))));
        cases.put("subclass", () -> shop.user(with(new VipUser(), user -> user.level = 3)));
        cases.put("hidden-field", () -> shop.renumbered(with(new Renumbered(), entity -> entity.id = 5L)));
        cases.put("superclass", () -> shop.user(with(new User(), user -> user.name = "Ann")));
        cases.put("initialisers", () -> list(shop.query(new Query()), shop.query(with(new Query(), query -> query.pageSize = 0))));
        cases.put("tree", () -> shop.tree(with(new Node(), root -> {
            root.name = "root";
            root.children = list(with(new Node(), leaf -> leaf.parent = root));
        })).children.get(0).parent.name);
        cases.put("any", () -> shop.any(list(order(), State.PAID, Locale.CHINA, new BigInteger("123456789012345678901234"), "\uD83D\uDE00\u4e2d")));
        cases.put("any-small-number", () -> shop.any(list((short) 3, 1.5f)));
    }

    private static void addWrappers(Map<String, Callable<Object>> cases, Orders shop) {
        cases.put("result", () -> shop.result(result(order())));
        cases.put("result-of-page", () -> shop.page(result(with(new Page<>(), page -> page.records = list(order(), order())))));
        cases.put("cola-single", () -> shop.colaSingle(SingleResponse.of(order())));
        cases.put("cola-multi", () -> shop.colaMulti(MultiResponse.of(list(line()))));
        cases.put("cola-page", () -> shop.colaPage(PageResponse.of(list(line()), 21, 10, 3)));
        cases.put("pagehelper-info", () -> shop.pageInfo(new PageInfo<>(list(line()))));
        cases.put("pagehelper-list", () -> shop.pageList(result(with(new com.github.pagehelper.Page<>(), page -> page.add(line())))));
        cases.put("mybatis-plus", () -> shop.pageInterface(
                new com.baomidou.mybatisplus.extension.plugins.pagination.Page<Line>(2, 5, 11).setRecords(list(line()))));
    }

    private static void addScalars(Map<String, Callable<Object>> cases, Orders shop) {
        cases.put("times", () -> shop.times(with(new Times(), times -> {
            times.instant = Instant.ofEpochSecond(1700000000, 7);
            times.zoned = times.instant.atZone(ZoneId.of("Europe/Berlin"));
            times.offset = times.zoned.toOffsetDateTime();
            times.duration = Duration.ofMillis(1500);
            times.time = LocalTime.NOON;
            times.month = YearMonth.of(2024, 2);
        })));
        cases.put("sql-dates", () -> shop.row(with(new Row(), row -> {
            row.stamp = java.sql.Timestamp.valueOf("2024-02-29 10:00:01.123456");
            row.day = java.sql.Date.valueOf("2024-02-29");
            row.time = java.sql.Time.valueOf("10:00:01");
        })));
        cases.put("timestamp-as-date", () -> shop.order(with(new Order(), order -> order.created = new java.sql.Timestamp(1700000000123L))).created.getTime());
        cases.put("small", () -> shop.small(with(new Small(), small -> {
            small.b = -3;
            small.s = 300;
            small.f = 1.1f;
            small.c = 'x';
            small.shorts = list((short) 1);
            small.bytes = new byte[] {1, -1};
            small.longs = new long[] {1L << 40};
            small.texts = new String[] {"a", null};
        })));
        cases.put("uuid", () -> shop.uuid(new UUID(1, 2)));
        for (String decimal : List.of("1E+3", "0E-8", "-12345678901234567890.120")) {
            cases.put("decimal-" + decimal, () -> shop.decimal(new BigDecimal(decimal)));
        }
    }

    private static void addCollections(Map<String, Callable<Object>> cases, Orders shop) {
        Object[] months = {"jan", "", "feb", "", "mar", "", "apr", "", "may", ""};
        cases.put("order-of-map", () -> shop.labels(fill(new LinkedHashMap<>(), months)).keySet().toString());
        cases.put("order-of-set", () -> shop.names(new LinkedHashSet<>(list("jan", "feb", "mar", "apr", "may"))).toString());
        cases.put("linked-field", () -> shop.holder(with(new Holder(), holder -> holder.linked = fill(new LinkedHashMap<>(), months))));
        cases.put("sorted-field", () -> shop.holder(with(new Holder(), holder -> holder.sorted = fill(new TreeMap<>(), "b", 1, "a", 2))));
        cases.put("set-field", () -> shop.holder(with(new Holder(), holder -> holder.lines = new HashSet<>(list(line())))));
        cases.put("enum-map", () -> shop.holder(with(new Holder(), holder -> holder.byState = fill(new EnumMap<>(State.class), State.NEW, 1))));
        cases.put("enum-set", () -> shop.states(EnumSet.of(State.NEW)));
        cases.put("collection", () -> shop.collection(new HashSet<>(list(4L))));
        cases.put("grouped", () -> shop.grouped(map(1L, list(line()))));

        cases.put("null-long", () -> shop.ids(list(1L, null)));
        cases.put("null-integer", () -> shop.limits(map("daily", null)));
        cases.put("null-string", () -> shop.labels(map("note", null)));
        cases.put("null-decimal", () -> shop.prices(map("tea", null)));
        cases.put("null-object", () -> shop.orders(list(new Order(), null)));
        cases.put("null-key", () -> shop.labels(map(null, "a")));

        cases.put("jdk-list-of", () -> shop.ids(List.of(1L, 2L)));
        cases.put("jdk-stream-to-list", () -> shop.ids(list(1L, 2L, 3L).stream().toList()));
        cases.put("jdk-map-of", () -> shop.labels(Map.of("a", "b")));
        cases.put("jdk-set-of", () -> shop.names(Set.of("a")));
        cases.put("jdk-empty", () -> list(shop.ids(Collections.emptyList()), shop.labels(Collections.emptyMap())));
        cases.put("jdk-singleton", () -> list(shop.ids(Collections.singletonList(1L)), shop.labels(Collections.singletonMap("a", "b"))));
        cases.put("jdk-as-list", () -> shop.ids(Arrays.asList(1L)));
        cases.put("jdk-unmodifiable-list", () -> shop.ids(Collections.unmodifiableList(list(1L))));
        cases.put("jdk-unmodifiable-map", () -> shop.labels(Collections.unmodifiableMap(map("a", "b"))));
        cases.put("jdk-synchronized-list", () -> shop.ids(Collections.synchronizedList(list(1L))));
        cases.put("jdk-concurrent", () -> list(shop.labels(fill(new ConcurrentHashMap<>(), "a", "b")), shop.ids(new CopyOnWriteArrayList<>(list(1L)))));
    }

    private interface Call {
        void run() throws Exception;
    }

    private static Exception thrownBy(Call call) throws Exception {
        try {
            call.run();
            return null;
        } catch (BizException | Refused expected) {
            return expected;
        }
    }

    static Order order() {
        Order order = new Order();
        order.id = 7L;
        order.created = new Date(1700000000123L);
        order.type = "web";
        order.state = State.PAID_2ND;
        order.amount = new BigDecimal("19.80");
        order.paidAt = LocalDateTime.of(2024, 2, 29, 10, 0, 1, 5000);
        order.day = LocalDate.of(2024, 2, 29);
        order.lines = list(line());
        order.extra = map("fee", new BigDecimal("0.10"), "count", 5L, "none", null);
        return order;
    }

    private static Line line() {
        Line line = new Line();
        line.sku = "tea";
        line.count = 2;
        line.price = new BigDecimal("9.90");
        return line;
    }

    private static <T> Result<T> result(T data) {
        return with(new Result<>(), result -> result.data = data);
    }

    private static <T> T with(T value, Consumer<T> change) {
        change.accept(value);
        return value;
    }

    @SafeVarargs
    static <T> List<T> list(T... items) {
        return new ArrayList<>(Arrays.asList(items));
    }

    static <K, V> Map<K, V> map(Object... keysAndValues) {
        return fill(new HashMap<K, V>(), keysAndValues);
    }

    @SuppressWarnings("unchecked")
    private static <K, V, M extends Map<K, V>> M fill(M map, Object... keysAndValues) {
        for (int index = 0; index < keysAndValues.length; index += 2) {
            map.put((K) keysAndValues[index], (V) keysAndValues[index + 1]);
        }
        return map;
    }

    private Cases() {}
}
