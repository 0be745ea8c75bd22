-- A small Nacos 2.5 database, for tests and as a seed of the fuzz target.
CREATE DATABASE IF NOT EXISTS `shop-config`;
USE `shop-config`;

CREATE TABLE `config_info` (
  `id` bigint NOT NULL AUTO_INCREMENT COMMENT 'id', `data_id` varchar(255) NOT NULL, `group_id` varchar(128),
  `content` longtext NOT NULL, `md5` varchar(32), `gmt_modified` datetime, `src_user` text, `app_name` varchar(128),
  `tenant_id` varchar(128) DEFAULT '' COMMENT '租户', `c_desc` varchar(256), `c_use` varchar(64), `type` varchar(64),
  PRIMARY KEY (`id`), UNIQUE KEY `uk` (`data_id`, `group_id`, `tenant_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8;
INSERT INTO `config_info` VALUES
(1, 'limits.yaml', 'PAY', 'max: 2\n', NULL, '2024-05-03 08:00:00', 'bob', 'shop', 'prod', '限额', 'null', 'yaml'),
(2, 'rules.json', 'PAY', '# to be filled in', NULL, '2024-05-01 08:00:00', NULL, '', '', NULL, 'flow', 'json'),
(3, 'obsolete', 'PAY', 'x', NULL, NOW(), NULL, '', '', NULL, NULL, 'text');
UPDATE config_info SET content = REPLACE(content, 'max: 2', 'max: 3'), `md5` = MD5(content) WHERE id = 1 AND group_id = 'PAY';
DELETE FROM config_info WHERE data_id = 'obsolete';

INSERT INTO config_tags_relation VALUES (1, 'money', NULL, 'limits.yaml', 'PAY', 'prod', 1),
  (1, 'core', NULL, 'limits.yaml', 'PAY', 'prod', 2);
INSERT INTO his_config_info (nid, data_id, group_id, tenant_id, content, gmt_modified, src_user, op_type, publish_type, ext_info) VALUES
(3, 'limits.yaml', 'PAY', 'prod', 'max: 2\n', '2024-05-03 08:00:00', 'bob', 'U', 'formal', '{"c_desc":"second"}'),
(1, 'limits.yaml', 'PAY', 'prod', 'max: 1\n', '2024-05-01 08:00:00', 'ann', 'I', 'formal', NULL),
(2, 'limits.yaml', 'PAY', 'prod', 'max: 1\n', '2024-05-02 08:00:00.250', 'eve', 'U', 'formal', NULL),
(4, 'limits.yaml', 'PAY', 'prod', 'max: 9\n', '2024-05-04 08:00:00', 'ann', 'I', 'gray', NULL),
(5, 'gone', 'PAY', '', 'old', '2024-05-05 08:00:00', 'ann', 'D         ', 'formal', NULL);
INSERT INTO config_info_beta (data_id, group_id, tenant_id, content, beta_ips) VALUES ('limits.yaml', 'PAY', 'prod', 'max: 8\n', '127.0.0.8');
INSERT INTO config_info_tag (data_id, group_id, tenant_id, content, tag_id) VALUES ('limits.yaml', 'PAY', 'prod', 'max: 7\n', 'east');
INSERT INTO config_info_gray (data_id, group_id, tenant_id, content, gray_name, gray_rule) VALUES
('limits.yaml', 'PAY', 'prod', 'max: 9\n', 'beta', '{"type":"beta","version":"1.0.0","expr":"127.0.0.9"}'),
('limits.yaml', 'PAY', 'prod', 'max: 6\n', 'zones', '{"type":"tagv2","expr":"zone=a"}');

INSERT INTO tenant_info VALUES (1, '1', 'prod', '生产', 'live', 'nacos', 1714550400000, 1714550400000);
INSERT INTO group_capacity (id, group_id, quota) VALUES (1, '', 0);
INSERT INTO ai_resource VALUES (1, 'agent');

-- All passwords are "nacos".
INSERT INTO users VALUES ('nacos', '$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu', TRUE),
  ('dev', '$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu', 1),
  ('former', '$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu', 0);
INSERT INTO roles VALUES ('nacos', 'ROLE_ADMIN'), ('dev', 'payments');
INSERT INTO permissions VALUES ('payments', 'prod:*:*', 'r'), ('payments', '(a|b):*:*', 'rw');
