//! Tests of workers that poll a sharded queue with `SKIP LOCKED`.

use diwan_testkit::eventually;

use crate::sessions::integer_parameter;
use crate::support::{RunningProxy, shared_servers};

#[test]
#[ignore = "needs a database server"]
fn workers_lock_only_the_tasks_that_they_get() {
    let running = RunningProxy::start("claims");
    let mut producer = running.client();
    let rows = Vec::from_iter((0..300).map(|id| format!("({id}, 'é{id}', {})", id % 2)));

    for key in ["id", "name, id"] {
        producer.query_ok("DROP TABLE IF EXISTS item");
        producer.query_ok(&format!(
            "CREATE TABLE item (id INT, name VARCHAR(9), done INT, PRIMARY KEY ({key}), KEY (done))"
        ));
        producer.query_ok(&format!("INSERT INTO item VALUES {}", rows.join(", ")));

        let poll = |count: &str| {
            format!(
                "SELECT i.id AS task FROM item i WHERE done = 1 OR done = 7 ORDER BY i.id DESC \
                 LIMIT {count} FOR UPDATE SKIP LOCKED"
            )
        };
        let mut workers = [(); 4].map(|()| running.client());
        for worker in &mut workers {
            worker.query_ok("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED");
            worker.query_ok("SET autocommit = 0");
        }

        assert_eq!(workers[0].query_ok(&poll("100")).rows.len(), 100);
        assert_eq!(workers[1].query_ok(&poll("2")).rows, [["99"], ["97"]]);
        let statement = workers[2].prepare(&poll("?")).unwrap().statement;
        let rest = workers[2].execute(statement, &[integer_parameter(60)]);
        assert_eq!(rest.unwrap().payloads.len(), 48);

        // A worker that has found nothing sees a new task, also from an old snapshot.
        workers[3].query_ok("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ");
        workers[3].query_ok("SELECT COUNT(*) FROM item");
        workers[1].query_ok("ROLLBACK");
        producer.query_ok("UPDATE item SET done = 7 WHERE id = 298 AND name = 'é298'");
        assert_eq!(workers[3].query_ok(&poll("2")).rows, [["298"], ["99"]]);
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_poll_does_not_wait_for_ddl_that_waits_for_it() {
    let running = RunningProxy::start("claims_ddl");
    let mut worker = running.client();
    worker.query_ok("CREATE TABLE item (id INT PRIMARY KEY)");
    worker.query_ok("INSERT INTO item VALUES (0), (1), (2)");
    worker.query_ok("BEGIN");
    worker.query_ok("SELECT * FROM item WHERE id = 0 FOR UPDATE");

    let mut server = shared_servers()[0].client("claims_ddl");
    let migration = std::thread::spawn(move || server.query_ok("ALTER TABLE item ADD note INT"));
    let waiting = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
        WHERE DB = 'claims_ddl' AND STATE LIKE '%metadata lock%'";
    eventually("the DDL to wait", || {
        shared_servers()[0].client("").query_text(waiting) == "1"
    });

    let poll = worker.query_ok("SELECT id FROM item ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED");
    assert_eq!(poll.rows, [["0"], ["1"]]);
    worker.query_ok("COMMIT");
    migration.join().unwrap();
}
