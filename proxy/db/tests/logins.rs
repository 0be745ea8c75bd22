//! Tests of each client authentication plugin, with one database and with several.

use diwan_mysql::Command;
use diwan_mysql::auth::{CACHING_SHA2, NATIVE};

use crate::support::{Client, both};

#[test]
#[ignore = "needs a database server"]
fn every_way_of_a_client_leads_in() {
    for running in both("ways") {
        for plugin in [
            None,
            Some(NATIVE),
            Some(CACHING_SHA2),
            Some("client_ed25519"),
        ] {
            let connect =
                |password| Client::connect_by(plugin, running.address, "ann", password, "bank");
            assert_eq!(connect("ann").unwrap().text("SELECT 1"), "1", "{plugin:?}");
            for wrong in ["", "Ann"] {
                let refused = connect(wrong).err().unwrap().to_string();
                assert!(refused.contains("1045"), "{plugin:?}: {refused}");
            }
        }
    }
}

#[test]
#[ignore = "needs a database server"]
fn a_client_becomes_another_user_with_a_new_session() {
    for running in both("others") {
        let mut client = running.client();
        for plugin in [NATIVE, CACHING_SHA2] {
            client.ok("SET @x = 7");
            client.ok("CREATE TEMPORARY TABLE mine (a INT)");
            assert_eq!(client.text("SELECT @x"), "7");
            client.change_user(plugin, "ann", "ann", "bank").unwrap();
            assert_eq!(client.text("SELECT @x"), "NULL");
            assert_eq!(client.error("SELECT * FROM mine"), 1146);
            // Packet framing stays in sync after the change of user.
            assert_eq!(client.command(&[Command::PING]).unwrap()[0], 0);
            client.change_user(plugin, "root", "diwan", "bank").unwrap();
        }
        let refused = client.change_user(NATIVE, "ann", "wrong", "bank");
        assert!(refused.unwrap_err().to_string().contains("1045"));
        assert!(
            client.try_query("SELECT 1").is_err(),
            "as a server, it ends the connection"
        );
    }
}
