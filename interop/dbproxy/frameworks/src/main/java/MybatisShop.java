import com.baomidou.mybatisplus.annotation.DbType;
import com.baomidou.mybatisplus.annotation.IdType;
import com.baomidou.mybatisplus.annotation.TableId;
import com.baomidou.mybatisplus.annotation.TableName;
import com.baomidou.mybatisplus.core.MybatisConfiguration;
import com.baomidou.mybatisplus.core.MybatisSqlSessionFactoryBuilder;
import com.baomidou.mybatisplus.core.conditions.query.QueryWrapper;
import com.baomidou.mybatisplus.core.mapper.BaseMapper;
import com.baomidou.mybatisplus.extension.plugins.MybatisPlusInterceptor;
import com.baomidou.mybatisplus.extension.plugins.inner.PaginationInnerInterceptor;
import com.baomidou.mybatisplus.extension.plugins.pagination.Page;
import java.math.BigDecimal;
import java.util.List;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.apache.ibatis.annotations.Select;
import org.apache.ibatis.mapping.Environment;
import org.apache.ibatis.session.SqlSession;
import org.apache.ibatis.transaction.jdbc.JdbcTransactionFactory;

/** Uses MyBatis-Plus's generated statements and its paging plugin, which derives its own count queries. */
final class MybatisShop {
    @TableName("orders")
    public static class Order {
        @TableId(type = IdType.AUTO) public Long id;
        public Long customerId;
        public Integer number;
        public String state;
        public BigDecimal total;
    }

    public interface Orders extends BaseMapper<Order> {
        @Select("SELECT CONCAT(state, ':', COUNT(*)) FROM orders GROUP BY state ORDER BY state")
        Page<String> states(Page<String> page);

        @Select("SELECT DISTINCT CONCAT(c.city, p.name) x FROM orders o JOIN customer c ON c.id = o.customer_id"
            + " JOIN item i ON i.order_id = o.id LEFT JOIN product p ON p.id = i.product_id ORDER BY x")
        Page<String> sales(Page<String> page);
    }

    static void run(DataSource source) {
        MybatisConfiguration configuration = new MybatisConfiguration(new Environment("shop", new JdbcTransactionFactory(), source));
        MybatisPlusInterceptor plugins = new MybatisPlusInterceptor();
        plugins.addInnerInterceptor(new PaginationInnerInterceptor(DbType.MYSQL));
        configuration.addInterceptor(plugins);
        configuration.addMapper(Orders.class);
        try (SqlSession session = new MybatisSqlSessionFactoryBuilder().build(configuration).openSession()) {
            Orders orders = session.getMapper(Orders.class);
            List<Order> added = IntStream.range(100, 105).mapToObj(number -> {
                Order order = new Order();
                order.customerId = number - 99L;
                order.number = number;
                order.state = "draft";
                order.total = BigDecimal.TEN;
                orders.insert(order);
                return order;
            }).toList();
            Shop.show("mybatis keys", added.stream().map(order -> orders.selectById(order.id).number).toList());
            added.get(2).state = "new";
            Shop.show("mybatis change", List.of(orders.updateById(added.get(2)), orders.deleteByIds(List.of(added.get(0).id, added.get(1).id))));
            session.commit();
            Page<Order> page = orders.selectPage(new Page<>(2, 5), new QueryWrapper<Order>().ne("state", "paid").orderByDesc("number"));
            Shop.show("mybatis page " + page.getTotal(), page.getRecords().stream().map(order -> order.number).toList());
            for (Page<String> texts : List.of(orders.states(new Page<>(1, 3)), orders.sales(new Page<>(2, 2)))) {
                Shop.show("mybatis page " + texts.getTotal(), texts.getRecords());
            }
            Shop.show("mybatis subquery", orders.selectCount(new QueryWrapper<Order>().inSql("id", "SELECT order_id FROM item WHERE quantity > 1")));
        }
    }
}
