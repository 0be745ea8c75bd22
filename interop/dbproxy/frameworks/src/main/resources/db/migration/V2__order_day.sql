ALTER TABLE orders ADD day DATE, ADD CONSTRAINT one_number UNIQUE (customer_id, number);
CREATE INDEX by_state ON orders (state);
ALTER TABLE orders DROP FOREIGN KEY order_customer;
ALTER TABLE orders DROP INDEX one_number;
