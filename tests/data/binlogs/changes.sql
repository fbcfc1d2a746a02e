-- mysql.bin (MySQL 9.6) and mariadb.bin (MariaDB 10.11) are the binlog files that these statements write, on a server
-- with the options of tests/system/invalidator/mysql/server.rs. They have no checksums, so that mutations get further.
CREATE DATABASE d;
USE d;
CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE t (id mediumint PRIMARY KEY, name varchar(9) CHARACTER SET latin1, token binary(16), size enum('s', 'm'),
                price decimal(12, 2), day date, doc json, parent int, FOREIGN KEY (parent) REFERENCES p (id) ON DELETE CASCADE);
SET GLOBAL binlog_checksum = NONE;
INSERT INTO t VALUES (-1, 'Ä', x'0a', 'm', -1.5, '2024-02-29', '{"a": 1}', NULL);
/*!80020 SET binlog_row_value_options = PARTIAL_JSON */ /*M! SET gtid_domain_id = 7 */;
UPDATE t SET id = 2, name = NULL, doc = JSON_SET(doc, '$.a', 2);
XA START 'x';
INSERT INTO t (id) VALUES (3);
XA END 'x';
XA PREPARE 'x';
XA COMMIT 'x';
INSERT INTO p VALUES (1);
/*!80300 SET binlog_transaction_compression = ON, gtid_next = 'AUTOMATIC:batch' */ /*M! SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10 */;
DELETE FROM t WHERE id = 2;
DELETE FROM p;
SET binlog_format = STATEMENT;
UPDATE t SET name = CONCAT(name, 'a') WHERE id IN (SELECT id FROM p);
TRUNCATE t;
FLUSH BINARY LOGS;
