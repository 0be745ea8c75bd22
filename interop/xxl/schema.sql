-- The columns of XXL-JOB 2.5.0 that a migration reads (xuxueli/xxl-job:doc/db/tables_xxl_job.sql), with test data.
CREATE DATABASE xxl_job CHARACTER SET utf8mb4;
USE xxl_job;
SET NAMES utf8mb4;
CREATE USER reader@'127.0.0.1' IDENTIFIED BY 'p@ss/word';
GRANT SELECT ON xxl_job.* TO reader@'127.0.0.1';

CREATE TABLE xxl_job_group (
  id INT PRIMARY KEY, app_name VARCHAR(64), title VARCHAR(12), address_type TINYINT, address_list TEXT);
CREATE TABLE xxl_job_info (
  id INT PRIMARY KEY, job_group INT, job_desc VARCHAR(255), add_time DATETIME DEFAULT '2024-05-01 08:00:00',
  author VARCHAR(64) DEFAULT 'ann', alarm_email VARCHAR(255), schedule_type VARCHAR(50) DEFAULT 'NONE',
  schedule_conf VARCHAR(128), misfire_strategy VARCHAR(50) DEFAULT 'DO_NOTHING',
  executor_route_strategy VARCHAR(50) DEFAULT 'FIRST', executor_handler VARCHAR(255) DEFAULT 'echo',
  executor_param VARCHAR(512), executor_block_strategy VARCHAR(50) DEFAULT 'SERIAL_EXECUTION',
  executor_timeout INT DEFAULT 0, executor_fail_retry_count INT DEFAULT 0, glue_type VARCHAR(50) DEFAULT 'BEAN',
  glue_source MEDIUMTEXT, glue_updatetime DATETIME DEFAULT '2024-05-01 08:00:00', child_jobid VARCHAR(255),
  trigger_status TINYINT DEFAULT 0, trigger_next_time BIGINT DEFAULT 0);
CREATE TABLE xxl_job_user (id INT PRIMARY KEY, username VARCHAR(50), role TINYINT, permission VARCHAR(255));
CREATE TABLE xxl_job_log (id BIGINT PRIMARY KEY, job_id INT, handle_msg TEXT);

INSERT INTO xxl_job_group VALUES
  (501, 'java2', '结算', 0, NULL),
  (502, 'listed', 'static', 1, 'http://127.0.0.1:9992/');
INSERT INTO xxl_job_info (id, job_group, job_desc, schedule_type, schedule_conf, trigger_status, trigger_next_time) VALUES
  (1001, 501, '每秒结算', 'CRON', '* * * * * ?', 1, 0),
  (1002, 502, 'poll', 'FIX_RATE', '2', 1, 1714521601000),
  (1003, 501, 'stopped', 'CRON', '* * * * * ?', 0, 0),
  (1004, 501, 'expired', 'CRON', '0 0 0 1 1 ? 2020', 1, 0);
INSERT INTO xxl_job_info (id, job_group, job_desc, executor_param, child_jobid) VALUES
  (1005, 501, 'text', 'it''s "quoted"); -- \\ /* 🧾 */\nINSERT INTO x;', '1006,4040');
INSERT INTO xxl_job_info (id, job_group, job_desc, executor_handler, glue_type, glue_source) VALUES
  (1006, 501, 'script', '', 'GLUE_SHELL', '#!/bin/bash\necho "shard $2;"\n');
INSERT INTO xxl_job_info (id, job_group, job_desc, executor_handler, executor_param, alarm_email) VALUES
  (1007, 501, '对账', 'fail', 'no ledger', 'ann@example.com,bob@example.com');
INSERT INTO xxl_job_user VALUES (1, 'ann', 0, '501');
INSERT INTO xxl_job_log VALUES (1, 1001, 'done');
