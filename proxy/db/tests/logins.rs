//! Tests of each client authentication plugin, with one database and with several.

use diwan_wire_mysql::Command;
use diwan_wire_mysql::auth::{CACHING_SHA2, NATIVE_PASSWORD};

use crate::support::{TestClient, start_relayed_and_sharded};

#[test]
#[ignore = "needs a database server"]
fn every_client_auth_plugin_can_log_in() {
    for running in start_relayed_and_sharded("ways") {
        for plugin in [
            None,
            Some(NATIVE_PASSWORD),
            Some(CACHING_SHA2),
            Some("client_ed25519"),
        ] {
            let connect = |password| {
                TestClient::connect_with_plugin(plugin, running.address, "ann", password, "bank")
            };
            assert_eq!(
                connect("ann").unwrap().query_text("SELECT 1"),
                "1",
                "{plugin:?}"
            );
            for wrong in ["", "Ann"] {
                let rejected = connect(wrong).err().unwrap().to_string();
                assert!(rejected.contains("1045"), "{plugin:?}: {rejected}");
            }
        }
    }
}

#[test]
#[ignore = "needs a database server"]
fn change_user_starts_a_new_session() {
    for running in start_relayed_and_sharded("others") {
        let mut client = running.client();
        for plugin in [NATIVE_PASSWORD, CACHING_SHA2] {
            client.query_ok("SET @x = 7");
            client.query_ok("CREATE TEMPORARY TABLE mine (a INT)");
            assert_eq!(client.query_text("SELECT @x"), "7");
            client.change_user(plugin, "ann", "ann", "bank").unwrap();
            assert_eq!(client.query_text("SELECT @x"), "NULL");
            assert_eq!(client.query_error("SELECT * FROM mine"), 1146);
            // Packet framing stays in sync after the change of user.
            assert_eq!(client.command(&[Command::PING]).unwrap()[0], 0);
            client.change_user(plugin, "root", "diwan", "bank").unwrap();
        }

        let rejected = client.change_user(NATIVE_PASSWORD, "ann", "wrong", "bank");
        assert!(rejected.unwrap_err().to_string().contains("1045"));
        assert!(
            client.try_query("SELECT 1").is_err(),
            "as a server, it ends the connection"
        );
    }
}
