//! Tests of the statement statistics and the slow log.

use crate::support::RunningProxy;

#[test]
#[ignore = "needs a database server"]
fn statements_are_counted_by_shape_without_their_values() {
    let running = RunningProxy::start("statistics");
    let with_threshold = |text: String| text + "props: {slow-statement-ms: 200}\n";
    running.reload(with_threshold).unwrap();

    let mut client = running.client();
    client.query_ok("CREATE TABLE account (id INT PRIMARY KEY, name VARCHAR(20))");
    client.query_ok("CREATE TABLE item (id INT PRIMARY KEY, owner INT)");
    client.query_ok("INSERT INTO account VALUES (0, 'secret'), (1, 'secret')");
    client.query_ok("INSERT INTO account VALUES (2, 'secret')");
    client.query_ok("INSERT INTO item VALUES (0, 1), (1, 2)");
    client.query_error("INSERT INTO account VALUES (2, 'secret')");
    client.query_error("SELECT secret secret secret");
    client.query_ok("SELECT name FROM account JOIN item ON account.id = item.owner");
    client.query_ok("SELECT SLEEP(0.3), 'secret'");

    let count = "SELECT COUNT(*) FROM account";
    let prepared = client.prepare(count).unwrap();
    client.execute(prepared.statement, &[]).unwrap();
    client.query_ok(count);

    let statements = running.proxy.statements().unwrap();
    let totals_of = |shape: &str| {
        let mut shapes = statements.shapes.iter();
        let found = shapes.find(|totals| totals.shape.contains(shape)).unwrap();
        (found.calls, found.errors, found.shards, found.copied_rows)
    };
    assert_eq!(
        totals_of("INSERT INTO account VALUES (?, ..)"),
        (3, 1, 4, 0)
    );
    assert_eq!(totals_of(count), (2, 0, 6, 0));
    assert_eq!(totals_of("(syntax error)").1, 1);
    assert!(totals_of("JOIN item").3 >= 4);

    assert!(
        statements
            .slow
            .iter()
            .any(|slow| slow.shape == "SELECT SLEEP(?), ?")
    );
    assert!(!format!("{statements:?}").contains("secret"));
}
