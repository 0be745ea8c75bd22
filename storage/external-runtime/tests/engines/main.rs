//! Tests of the clients against real etcd and PostgreSQL servers.
#![allow(clippy::unwrap_used, reason = "tests")]

mod host;
mod proxy;

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_external_protocol::{
    Block, Failure, Position, Reply, Request, Seen, Snapshot, contract,
};
use diwan_storage_external_runtime::{Address, Client, CopyError, copy};
use diwan_testkit::{
    Etcd, PgBouncer, Postgres, eventually_async, eventually_value_async, wait_timeout,
};
use proxy::Proxy;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

const TIMEOUT: Duration = Duration::from_secs(3);

async fn connect_client(url: &str) -> Result<Client, Failure> {
    let address: Address = url.parse().unwrap();
    Client::connect(&address, TIMEOUT).await
}

async fn connect_and_open(url: &str, log: &str) -> Client {
    let client = connect_client(url).await.unwrap();
    client.open(log).await.unwrap();
    client
}

async fn check_contract(url: &str) {
    let client = connect_client(url).await.unwrap();
    contract::check_conformance("contract", |log, request| {
        let client = client.clone();
        async move {
            client.open(&log).await?;
            client.call(&log, request).await
        }
    })
    .await;
}

fn append_request(term: u64, number: u64) -> Request {
    let block = Bytes::from(format!("block {number} of {term}"));
    Request::Append {
        term,
        number,
        block,
    }
}

async fn take_ownership(client: &Client, log: &str) -> u64 {
    let seen = read_log_version(client, log).await;
    let owner = "v1 0 1000 test".to_owned();
    match client.call(log, Request::Take { seen, owner }).await {
        Ok(Reply::Taken { term }) => term,
        other => panic!("{other:?}"),
    }
}

async fn read_log_version(client: &Client, log: &str) -> Seen {
    match client.call(log, Request::Look).await {
        Ok(Reply::Head(head)) => head.seen,
        other => panic!("{other:?}"),
    }
}

async fn read_all_blocks(client: &Client, log: &str) -> Vec<Bytes> {
    let read = Request::Read {
        from: 0,
        bytes_max: 1 << 20,
    };
    match client.call(log, read).await {
        Ok(Reply::Blocks(blocks)) => blocks,
        other => panic!("{other:?}"),
    }
}

/// Retries a request until the store responds.
#[track_caller]
fn wait_for_reply(client: &Client, log: &str, request: Request) -> impl Future<Output = Reply> {
    eventually_async("a reply from the store", async move || {
        let reply = client.call(log, request.clone()).await;
        reply.inspect_err(|failure| assert!(failure.is_unknown(), "{failure}"))
    })
}

/// If the connection breaks between request and response, the outcome is unknown although the
/// request was executed.
async fn check_lost_reply_has_unknown_outcome(url: &str, port: u16) {
    // The client goes through a proxy. The witness connects directly.
    let proxy = Proxy::start(port).await;
    let witness = connect_and_open(url, "lost").await;
    let url = url.replace(&format!(":{port}/"), &format!(":{}/", proxy.port));
    let client = connect_and_open(&url, "lost").await;
    let term = take_ownership(&client, "lost").await;
    assert_eq!(
        client.call("lost", append_request(term, 0)).await,
        Ok(Reply::Done)
    );

    proxy.drops_responses.store(true, SeqCst);
    // Do not cut at the first returned bytes. They may be HTTP/2 control frames sent before the
    // request has arrived.
    let cut = async {
        eventually_value_async(
            async || read_log_version(&witness, "lost").await.next,
            |next| *next >= 2,
        )
        .await;
        proxy.close_connections();
    };
    let cut = tokio::time::timeout(wait_timeout(), cut);
    let (lost_reply, cut) = tokio::join!(client.call("lost", append_request(term, 1)), cut);
    cut.expect("the append must be executed");
    assert!(lost_reply.unwrap_err().is_unknown());

    // The block was stored, so repeating it is rejected and the next one is accepted.
    let read = Request::Read {
        from: 1,
        bytes_max: 1,
    };
    let Reply::Blocks(read) = wait_for_reply(&client, "lost", read).await else {
        panic!("no blocks");
    };
    assert_eq!(read, [format!("block 1 of {term}")]);

    assert_eq!(
        wait_for_reply(&client, "lost", append_request(term, 1)).await,
        Reply::Refused
    );
    assert_eq!(
        wait_for_reply(&client, "lost", append_request(term, 2)).await,
        Reply::Done
    );
}

async fn check_change_notifications(url: &str) {
    let client = connect_and_open(url, "told").await;
    let mut changes = client.changes("told");
    let term = take_ownership(&client, "told").await;
    let mut number = 0;

    // The subscription takes a moment to become active.
    let first_notification = async {
        loop {
            let reply = client.call("told", append_request(term, number)).await;
            assert_eq!(reply, Ok(Reply::Done));
            number += 1;
            if tokio::time::timeout(Duration::from_millis(200), changes.changed())
                .await
                .is_ok()
            {
                break;
            }
        }
    };
    tokio::time::timeout(wait_timeout(), first_notification)
        .await
        .unwrap();

    tokio::time::sleep(Duration::from_millis(300)).await;
    changes.borrow_and_update();

    let seen = read_log_version(&client, "told").await;
    assert_eq!(
        client
            .call("told", Request::Resign { term: seen.term })
            .await,
        Ok(Reply::Done)
    );

    let changed = tokio::time::timeout(wait_timeout(), changes.changed()).await;
    changed.expect("a notification of the change").unwrap();
}

async fn assert_acknowledged_blocks_survive(
    client: &Client,
    log: &str,
    term: u64,
    acknowledged: u64,
) {
    let Reply::Blocks(blocks) = wait_for_reply(
        client,
        log,
        Request::Read {
            from: 0,
            bytes_max: 1 << 20,
        },
    )
    .await
    else {
        panic!("no blocks");
    };

    assert!(blocks.len() as u64 >= acknowledged);
    assert_eq!(
        blocks[acknowledged as usize - 1],
        format!("block {} of {term}", acknowledged - 1)
    );

    let next = blocks.len() as u64;
    assert_eq!(
        wait_for_reply(client, log, append_request(term, next)).await,
        Reply::Done
    );
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn etcd_conforms_to_the_store_contract() {
    let etcd = Etcd::start(&[]);
    check_contract(&etcd.url()).await;
    check_change_notifications(&etcd.url()).await;
    check_lost_reply_has_unknown_outcome(&etcd.url(), etcd.port).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn postgres_conforms_to_the_store_contract() {
    let postgres = Postgres::start("");
    check_contract(&postgres.url()).await;
    check_change_notifications(&postgres.url()).await;
    check_lost_reply_has_unknown_outcome(&postgres.url(), postgres.port).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn acknowledged_blocks_survive_an_etcd_crash() {
    let mut etcd = Etcd::start(&[]);
    let client = connect_and_open(&etcd.url(), "killed").await;
    let term = take_ownership(&client, "killed").await;
    for number in 0..20 {
        assert_eq!(
            client.call("killed", append_request(term, number)).await,
            Ok(Reply::Done)
        );
    }

    etcd.kill();
    let failure = client
        .call("killed", append_request(term, 20))
        .await
        .unwrap_err();
    assert!(failure.is_unknown(), "{failure}");

    etcd.launch();
    assert_acknowledged_blocks_survive(&client, "killed", term, 20).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn acknowledged_blocks_survive_a_postgres_crash() {
    let postgres = Postgres::start("");
    let client = connect_and_open(&postgres.url(), "killed").await;
    let term = take_ownership(&client, "killed").await;
    for number in 0..20 {
        assert_eq!(
            client.call("killed", append_request(term, number)).await,
            Ok(Reply::Done)
        );
    }

    postgres.kill();
    let failure = client
        .call("killed", append_request(term, 20))
        .await
        .unwrap_err();
    assert!(failure.is_unknown(), "{failure}");

    postgres.launch();
    assert_acknowledged_blocks_survive(&client, "killed", term, 20).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn full_etcd_reports_no_space_and_still_serves_reads() {
    let etcd = Etcd::start(&["--quota-backend-bytes", "4000000"]);
    let client = connect_and_open(&etcd.url(), "full").await;
    let term = take_ownership(&client, "full").await;

    let mut number = 0;
    let failure = loop {
        let block = Bytes::from(vec![7; 500_000]);
        match client
            .call(
                "full",
                Request::Append {
                    term,
                    number,
                    block,
                },
            )
            .await
        {
            Ok(Reply::Done) => number += 1,
            Ok(other) => panic!("{other:?}"),
            Err(failure) => break failure,
        }
        assert!(number < 100);
    };

    assert!(matches!(failure, Failure::NoSpace(_)), "{failure}");
    assert_eq!(read_log_version(&client, "full").await.next, number);
    assert!(!read_all_blocks(&client, "full").await.is_empty());

    let beat = client
        .call("full", Request::Beat { term })
        .await
        .unwrap_err();
    assert!(matches!(beat, Failure::NoSpace(_)), "{beat}");
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn etcd_rejects_large_requests_foreign_logs_and_bad_credentials() {
    // A block that exceeds etcd's request limit.
    let etcd = Etcd::start(&["--max-request-bytes", "100000"]);
    let client = connect_and_open(&etcd.url(), "large").await;
    let term = take_ownership(&client, "large").await;
    let block = Bytes::from(vec![7; 200_000]);
    let failure = client
        .call(
            "large",
            Request::Append {
                term,
                number: 0,
                block,
            },
        )
        .await;

    let failure = failure.unwrap_err();
    assert!(matches!(failure, Failure::TooLarge(_)), "{failure}");

    // A log in an unknown format.
    etcd.etcdctl(&["put", "test/other/format", "diwan-log 2"]);
    let failure = client.open("other").await.unwrap_err();
    assert!(
        matches!(&failure, Failure::Foreign(message) if message.contains("diwan-log 2")),
        "{failure}"
    );

    // With authentication enabled, a missing or wrong password is denied, and the right one works.
    etcd.etcdctl(&["user", "add", "root:secret"]);
    etcd.etcdctl(&["user", "grant-role", "root", "root"]);
    etcd.etcdctl(&["auth", "enable"]);
    let failure = client.call("large", Request::Look).await.unwrap_err();
    assert!(matches!(failure, Failure::Denied(_)), "{failure}");

    let wrong_password_url = format!("etcd://root:wrong@127.0.0.1:{}/test", etcd.port);
    let failure = connect_client(&wrong_password_url)
        .await
        .unwrap()
        .open("large")
        .await
        .unwrap_err();
    assert!(matches!(failure, Failure::Denied(_)), "{failure}");

    let valid_url = format!("etcd://root:secret@127.0.0.1:{}/test", etcd.port);
    assert_eq!(
        read_log_version(&connect_and_open(&valid_url, "large").await, "large")
            .await
            .next,
        0
    );
}

/// When its token expires, the client logs in again and the request succeeds.
#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn client_logs_in_again_when_its_etcd_token_expires() {
    let directory = tempfile::tempdir().unwrap();
    let private = directory.path().join("private.pem");
    let public = directory.path().join("public.pem");
    let private = private.to_str().unwrap();
    let public = public.to_str().unwrap();
    for arguments in [
        &["genrsa", "-out", private, "2048"][..],
        &["rsa", "-in", private, "-pubout", "-out", public],
    ] {
        let mut openssl = std::process::Command::new("openssl");
        let output = openssl.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    let token = format!("jwt,pub-key={public},priv-key={private},sign-method=RS256,ttl=2s");
    let etcd = Etcd::start(&["--auth-token", &token]);
    etcd.etcdctl(&["user", "add", "root:secret"]);
    etcd.etcdctl(&["user", "grant-role", "root", "root"]);
    etcd.etcdctl(&["auth", "enable"]);

    let url = format!("etcd://root:secret@127.0.0.1:{}/test", etcd.port);
    let client = connect_and_open(&url, "log").await;
    let term = take_ownership(&client, "log").await;

    for number in 0..3 {
        tokio::time::sleep(Duration::from_millis(2100)).await;
        let appended = client.call("log", append_request(term, number)).await;
        assert_eq!(appended, Ok(Reply::Done));
    }

    // A change to any user also invalidates the token.
    etcd.etcdctl(&["--user", "root:secret", "user", "add", "other:one"]);
    let appended = client.call("log", append_request(term, 3)).await;
    assert_eq!(appended, Ok(Reply::Done));
}

/// CockroachDB uses 64 bits for `integer` and a decimal for a sum of integers.
#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn postgres_tables_may_use_bigint_or_numeric_columns() {
    let postgres = Postgres::start("");
    for (schema, number) in [("wide", "bigint"), ("decimal", "numeric")] {
        postgres.run_sql(&format!(
            "CREATE SCHEMA {schema};
             CREATE TABLE {schema}.head (log text PRIMARY KEY, term {number} NOT NULL, beat {number} NOT NULL,
               next {number} NOT NULL, owner text, snapshot text);
             CREATE TABLE {schema}.block (log text, number {number}, term {number} NOT NULL, data bytea NOT NULL,
               PRIMARY KEY (log, number));
             CREATE TABLE {schema}.piece (log text, snapshot {number}, piece {number}, data bytea NOT NULL,
               PRIMARY KEY (log, snapshot, piece));
             CREATE TABLE {schema}.format (one boolean PRIMARY KEY, version {number} NOT NULL);
             INSERT INTO {schema}.format VALUES (true, 1)"
        ));
        check_contract(&format!("{}&schema={schema}", postgres.url())).await;
    }
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn sql_suggested_in_the_privilege_error_sets_up_the_schema() {
    let postgres = Postgres::start("");
    postgres.run_sql("CREATE ROLE \"node-1\" LOGIN");
    let url = postgres.url().replace("postgres@", "node-1@");
    let failure = connect_client(&url)
        .await
        .map(drop)
        .unwrap_err()
        .to_string();
    let (_, sql) = failure
        .split_once("ask a database administrator to run:\n")
        .unwrap();
    postgres.run_sql(sql);
    check_contract(&url).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn transaction_pooler_is_rejected_and_session_pooler_works() {
    let postgres = Postgres::start("");
    let transaction = PgBouncer::start(&postgres, "transaction");
    let failure = connect_client(&transaction.url())
        .await
        .map(drop)
        .unwrap_err();
    assert!(
        failure.to_string().contains("pool_mode = session"),
        "{failure}"
    );
    let session = PgBouncer::start(&postgres, "session");
    check_contract(&session.url()).await;
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn unsafe_or_inaccessible_postgres_is_rejected() {
    // A server that may lose committed writes.
    let without_fsync = Postgres::start("fsync = off\n");
    let failure = connect_client(&without_fsync.url())
        .await
        .map(drop)
        .unwrap_err();
    assert!(failure.to_string().contains("fsync = off"), "{failure}");
    drop(without_fsync);

    // A user without privileges. For a missing schema, the error contains the SQL to run.
    let postgres = Postgres::start("password_encryption = 'scram-sha-256'\n");
    let client = connect_and_open(&postgres.url(), "log").await;
    let term = take_ownership(&client, "log").await;
    postgres.run_sql("CREATE ROLE guest LOGIN PASSWORD 'right'");
    let guest = postgres.url().replace("postgres@", "guest:right@");
    let failure = connect_client(&guest).await.map(drop).unwrap_err();
    assert!(matches!(failure, Failure::Denied(_)), "{failure}");

    let other_schema_url = format!("{guest}&schema=other");
    let failure = connect_client(&other_schema_url)
        .await
        .map(drop)
        .unwrap_err();
    assert!(
        failure
            .to_string()
            .contains("CREATE SCHEMA IF NOT EXISTS other"),
        "{failure}"
    );

    let missing_database_url = postgres.url().replace("/postgres?", "/nowhere?");
    let failure = connect_client(&missing_database_url)
        .await
        .map(drop)
        .unwrap_err();
    assert!(matches!(failure, Failure::Denied(_)), "{failure}");

    // The server becomes read-only, for existing and for new clients, and then recovers.
    postgres.run_sql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    postgres.run_sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'diwan'",
    );
    // Retry until the client has noticed that its connections are closed.
    let failure = eventually_value_async(
        async || client.call("log", append_request(term, 0)).await,
        |reply| !matches!(reply, Err(Failure::Unknown(_))),
    )
    .await
    .unwrap_err();
    assert!(matches!(failure, Failure::ReadOnly(_)), "{failure}");

    let failure = connect_client(&postgres.url()).await.map(drop).unwrap_err();
    assert!(matches!(failure, Failure::ReadOnly(_)), "{failure}");

    postgres.run_sql("ALTER DATABASE postgres RESET default_transaction_read_only");
    assert_eq!(
        wait_for_reply(&client, "log", append_request(term, 0)).await,
        Reply::Done
    );

    // A wrong password.
    let hba = postgres.data_directory().join("pg_hba.conf");
    std::fs::write(
        &hba,
        "host all guest 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n",
    )
    .unwrap();
    postgres.run_sql("SELECT pg_reload_conf()");
    let wrong_password_url = postgres.url().replace("postgres@", "guest:wrong@");
    // The server reloads its configuration asynchronously.
    let failure = eventually_async("a rejected login", async || {
        connect_client(&wrong_password_url).await.err()
    })
    .await;
    assert!(matches!(failure, Failure::Denied(_)), "{failure}");

    // Tables in an unknown format.
    postgres.run_sql("UPDATE diwan.format SET version = 2");
    let failure = connect_client(&postgres.url()).await.map(drop).unwrap_err();
    assert!(matches!(failure, Failure::Foreign(_)), "{failure}");
}

/// Writes a CA to `ca.pem`, an unrelated CA to `other.pem`, and a certificate for 127.0.0.1 signed
/// by the first.
fn write_certificates(directory: &std::path::Path) {
    let write = |name: &str, text: String| std::fs::write(directory.join(name), text).unwrap();
    let authority = |name: &str| {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        write(name, params.self_signed(&key).unwrap().pem());
        Issuer::new(params, key)
    };

    let issuer = authority("ca.pem");
    authority("other.pem");

    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
    write(
        "node.pem",
        certificate.signed_by(&key, &issuer).unwrap().pem(),
    );
    write("node.key", key.serialize_pem());
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn etcd_tls_connection_verifies_the_server_certificate() {
    let files = tempfile::tempdir().unwrap();
    write_certificates(files.path());
    let file = |name: &str| files.path().join(name).to_string_lossy().into_owned();
    let certificate = format!("--cert-file={}", file("node.pem"));
    let key = format!("--key-file={}", file("node.key"));
    let etcd = Etcd::start(&[&certificate, &key]);
    let url = |ca: &str| format!("etcds://127.0.0.1:{}/test?ca={}", etcd.port, file(ca));

    let client = connect_and_open(&url("ca.pem"), "tls").await;
    let term = take_ownership(&client, "tls").await;
    assert_eq!(
        client.call("tls", append_request(term, 0)).await,
        Ok(Reply::Done)
    );

    let failure = connect_client(&url("other.pem"))
        .await
        .unwrap()
        .open("tls")
        .await;
    let failure = failure.unwrap_err().to_string();
    assert!(failure.contains("certificate"), "{failure}");

    let failure = connect_client(&url("missing.pem"))
        .await
        .map(drop)
        .unwrap_err();
    assert!(failure.to_string().contains("missing.pem"), "{failure}");
}

#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn postgres_tls_verification_follows_sslmode() {
    let postgres = Postgres::start("");
    let files = postgres.data_directory();
    write_certificates(&files);
    postgres.restrict_to_server_user("node.key");

    postgres.run_sql("ALTER SYSTEM SET ssl_cert_file = 'node.pem'");
    postgres.run_sql("ALTER SYSTEM SET ssl_key_file = 'node.key'");
    postgres.run_sql("ALTER SYSTEM SET ssl = on");
    postgres.run_sql("SELECT pg_reload_conf()");

    let base = postgres.url().split('?').next().unwrap().to_owned();
    let url = |mode: &str, ca: &str| {
        let ca = files.join(ca);
        format!("{base}?sslmode={mode}&sslrootcert={}", ca.display())
    };

    // The server reloads its configuration asynchronously.
    let client = eventually_async("a TLS connection", async || {
        connect_client(&url("verify-full", "ca.pem")).await
    })
    .await;
    client.open("tls").await.unwrap();
    let term = take_ownership(&client, "tls").await;
    assert_eq!(
        client.call("tls", append_request(term, 0)).await,
        Ok(Reply::Done)
    );

    let encrypted = "SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                     WHERE application_name = 'diwan' AND ssl";
    assert_ne!(postgres.run_sql(encrypted).trim(), "0");

    // With a CA given, every mode rejects a certificate from another CA.
    for mode in ["verify-full", "verify-ca", "require"] {
        let failure = connect_client(&url(mode, "other.pem"))
            .await
            .map(drop)
            .unwrap_err();
        assert!(
            failure.to_string().contains("certificate"),
            "{mode}: {failure}"
        );
    }

    // The certificate contains only the IP address, not `localhost`.
    let base_by_host_name = base.replace("127.0.0.1", "localhost");
    let url_by_host_name = |mode: &str| {
        format!(
            "{base_by_host_name}?sslmode={mode}&sslrootcert={}",
            files.join("ca.pem").display()
        )
    };

    connect_client(&url_by_host_name("verify-ca"))
        .await
        .map(drop)
        .unwrap();
    assert!(
        connect_client(&url_by_host_name("verify-full"))
            .await
            .is_err()
    );
    // Without a CA, `require` does not verify the certificate.
    connect_client(&format!("{base}?sslmode=require"))
        .await
        .map(drop)
        .unwrap();
}

/// A log that is copied to the other store and back is unchanged and continues with higher terms.
#[tokio::test]
#[ignore = "needs etcd and PostgreSQL"]
async fn log_copied_between_stores_and_back_is_unchanged() {
    let etcd = Etcd::start(&[]);
    let postgres = Postgres::start("");
    let etcd_client = connect_client(&etcd.url()).await.unwrap();
    let postgres_client = connect_client(&postgres.url()).await.unwrap();
    let return_client = connect_client(&format!("{}-back", etcd.url()))
        .await
        .unwrap();

    for with_snapshot in [false, true] {
        let log = if with_snapshot { "with" } else { "without" };
        etcd_client.open(log).await.unwrap();
        let term = take_ownership(&etcd_client, log).await;
        append_twenty_blocks(&etcd_client, log, term, with_snapshot).await;

        // The owner crashed without resigning.
        let first_copy = copy(&etcd_client, &postgres_client, log).await.unwrap();
        assert_eq!(
            (first_copy.index, first_copy.blocks),
            (60, if with_snapshot { 10 } else { 20 })
        );

        assert!(matches!(
            copy(&etcd_client, &postgres_client, log).await,
            Err(CopyError::Exists)
        ));

        // Copy the log back to etcd, under another prefix.
        let second_copy = copy(&postgres_client, &return_client, log).await.unwrap();
        assert_eq!(second_copy, first_copy);
        let seen = read_log_version(&return_client, log).await;
        assert_eq!(seen.next, 20);

        // The copy continues with a higher term, and rejects the original owner.
        let later_term = take_ownership(&return_client, log).await;
        assert!(later_term > take_ownership(&postgres_client, log).await && later_term > term);
        assert_eq!(
            return_client
                .call(log, append_request(later_term, 20))
                .await,
            Ok(Reply::Done)
        );
        assert_eq!(
            return_client.call(log, append_request(term, 21)).await,
            Ok(Reply::Refused)
        );
    }

    // A log with a live owner must not be copied.
    etcd_client.open("live").await.unwrap();
    let term = take_ownership(&etcd_client, "live").await;
    let beats = async {
        loop {
            let _ = etcd_client.call("live", Request::Beat { term }).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };

    let copied = tokio::select! {
        copied = copy(&etcd_client, &postgres_client, "live") => copied,
        () = beats => unreachable!(),
    };
    assert!(matches!(copied, Err(CopyError::Owned { .. })), "{copied:?}");
}

/// Appends 20 blocks of three commands each, and optionally a snapshot of the first ten.
async fn append_twenty_blocks(client: &Client, log: &str, term: u64, with_snapshot: bool) {
    let mut position = Position::beginning(log);

    for number in 0..20 {
        let block = Block {
            number,
            term,
            nonce: 1,
            first: position.index + 1,
            chain: position.chain,
            commands: vec![Bytes::from(format!("command {number}")); 3],
        };
        let (bytes, checksum) = block.write();
        let append = Request::Append {
            term,
            number,
            block: bytes,
        };
        assert_eq!(client.call(log, append).await, Ok(Reply::Done));
        position = Position::after(&block, checksum);

        if number == 9 && with_snapshot {
            store_snapshot(client, log, term, position).await;
        }
    }
}

/// Stores and seals a snapshot of one chunk at `position`.
async fn store_snapshot(client: &Client, log: &str, term: u64, position: Position) {
    let id = (term << 20) + 1;
    let data = Bytes::from("a state");
    let snapshot = Snapshot {
        id,
        position,
        pieces: 1,
        bytes: data.len() as u64,
        checksum: crc32c::crc32c(&data),
    };

    let put = Request::PutPiece {
        term,
        snapshot: id,
        piece: 0,
        data,
    };
    assert_eq!(client.call(log, put).await, Ok(Reply::Done));

    let seal = Request::Seal {
        term,
        over: None,
        snapshot: snapshot.to_string(),
    };
    assert_eq!(client.call(log, seal).await, Ok(Reply::Done));
}
