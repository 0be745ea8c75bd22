CREATE TABLE customer (id BIGINT PRIMARY KEY, name VARCHAR(40) NOT NULL, city VARCHAR(40));
CREATE TABLE orders (
    id BIGINT PRIMARY KEY AUTO_INCREMENT,
    customer_id BIGINT NOT NULL,
    number INT NOT NULL,
    state VARCHAR(10) NOT NULL,
    total DECIMAL(10, 2) NOT NULL,
    CONSTRAINT order_customer FOREIGN KEY (customer_id) REFERENCES customer (id)
);
CREATE TABLE item (id BIGINT PRIMARY KEY AUTO_INCREMENT, order_id BIGINT NOT NULL, product_id BIGINT NOT NULL, quantity INT NOT NULL);
CREATE TABLE product (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(40) NOT NULL);
CREATE TABLE undo_log (
    branch_id BIGINT NOT NULL,
    xid VARCHAR(128) NOT NULL,
    context VARCHAR(128) NOT NULL,
    rollback_info LONGBLOB NOT NULL,
    log_status INT NOT NULL,
    log_created DATETIME(6) NOT NULL,
    log_modified DATETIME(6) NOT NULL,
    UNIQUE KEY one_branch (xid, branch_id)
);
INSERT INTO product (name) VALUES ('tea'), ('coffee'), ('cocoa');
