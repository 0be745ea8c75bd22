package com.shop.api;

import com.alibaba.cola.dto.MultiResponse;
import com.alibaba.cola.dto.PageResponse;
import com.alibaba.cola.dto.SingleResponse;
import com.baomidou.mybatisplus.core.metadata.IPage;
import com.github.pagehelper.PageInfo;
import java.io.Serializable;
import java.math.BigDecimal;
import java.time.*;
import java.util.*;
import java.util.concurrent.CompletableFuture;

/** A facade in the usual style. Most methods return their argument. */
public interface Orders extends Crud<Orders.Order, Long> {
    enum State { NEW, PAID, PAID_2ND }

    abstract class Base implements Serializable {
        public Long id;
        public Date created;
    }

    class Line implements Serializable {
        public String sku;
        public int count;
        public BigDecimal price;
    }

    class Order extends Base {
        public String type;
        public State state;
        public BigDecimal amount;
        public LocalDateTime paidAt;
        public LocalDate day;
        public List<Line> lines;
        public Map<String, Object> extra;
    }

    class Result<T> implements Serializable {
        public int code;
        public String message;
        public T data;
    }

    class Page<T> implements Serializable {
        public long total;
        public List<T> records;
    }

    class Entity implements Serializable {
        public Long id;
    }

    class Renumbered extends Entity {
        public Long id;
    }

    class User implements Serializable {
        public String name;
    }

    class VipUser extends User {
        public int level;
    }

    class Query implements Serializable {
        public String text;
        public int pageSize = 20;
        public Boolean onlyActive = true;
    }

    class Node implements Serializable {
        public String name;
        public Node parent;
        public List<Node> children;
    }

    class Times implements Serializable {
        public Instant instant;
        public ZonedDateTime zoned;
        public OffsetDateTime offset;
        public Duration duration;
        public LocalTime time;
        public YearMonth month;
    }

    class Row implements Serializable {
        public java.sql.Timestamp stamp;
        public java.sql.Date day;
        public java.sql.Time time;
    }

    class Small implements Serializable {
        public Byte b;
        public Short s;
        public Float f;
        public Character c;
        public List<Short> shorts;
        public byte[] bytes;
        public long[] longs;
        public String[] texts;
    }

    class Holder implements Serializable {
        public LinkedHashMap<String, String> linked;
        public TreeMap<String, Integer> sorted;
        public Set<Line> lines;
        public EnumMap<State, Integer> byState;
    }

    class BizException extends RuntimeException {
        public int code;
        public BizException() {}
        public BizException(int code, String message) { super(message); this.code = code; }
    }

    class NoFunds extends BizException {
        public NoFunds() {}
        public NoFunds(String message) { super(402, message); }
    }

    class Refused extends Exception {
        public int code;
        public Refused() {}
        public Refused(int code, String message) { super(message); this.code = code; }
    }

    String who();
    String attachment(String key);
    Order order(Order value);
    Result<Order> result(Result<Order> value);
    Result<Page<Order>> page(Result<Page<Order>> value);
    SingleResponse<Order> colaSingle(SingleResponse<Order> value);
    MultiResponse<Line> colaMulti(MultiResponse<Line> value);
    PageResponse<Line> colaPage(PageResponse<Line> value);
    PageInfo<Line> pageInfo(PageInfo<Line> value);
    Result<com.github.pagehelper.Page<Line>> pageList(Result<com.github.pagehelper.Page<Line>> value);
    IPage<Line> pageInterface(IPage<Line> value);
    CompletableFuture<Order> later(Order value);
    String find(long id);
    String find(String code);
    String find(Long id, State state);
    User user(User value);
    Renumbered renumbered(Renumbered value);
    Query query(Query value);
    Node tree(Node value);
    Times times(Times value);
    Row row(Row value);
    Small small(Small value);
    Holder holder(Holder value);
    UUID uuid(UUID value);
    BigDecimal decimal(BigDecimal value);
    List<Long> ids(List<Long> value);
    List<Order> orders(List<Order> value);
    Set<String> names(Set<String> value);
    Set<State> states(Set<State> value);
    Collection<Long> collection(Collection<Long> value);
    Map<String, String> labels(Map<String, String> value);
    Map<String, Integer> limits(Map<String, Integer> value);
    Map<String, BigDecimal> prices(Map<String, BigDecimal> value);
    Map<Long, List<Line>> grouped(Map<Long, List<Line>> value);
    Object any(Object value);
    String join(String... parts);
    void refuse(int code) throws Refused;
    void biz(int code) throws BizException;
    String unchecked(int code);
    String slow(int ms);
    default String greeting() { return "default"; }
}
