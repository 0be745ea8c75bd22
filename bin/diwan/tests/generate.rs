//! Tests of `diwan generate`.

use diwan::Hessian;
use diwan::rpc::{ConsumerOptions, Server, ServiceClient as _};
use diwan_testkit::decode_output;

use crate::support::diwan;

const JAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/shop.jar");

#[allow(dead_code, reason = "only a part of the service is called")]
pub mod generated {
    include!("data/odd_service.rs.txt");
}

/// A part of the Java class, written by hand.
#[derive(Clone, Debug, Default, Hessian)]
#[hessian(class = "com.shop.facade.Types$UserRequest")]
struct User {
    name: String,
    id: i64,
}

#[diwan::service(interface = "com.shop.facade.OddService")]
trait Users {
    async fn take_user(&self, user: User) -> String;
}

struct Service;

impl Users for Service {
    async fn take_user(&self, user: User) -> String {
        format!("{} {}", user.name, user.id)
    }
}

fn run_generate(jar: &str, interface: &str) -> (i32, String, String) {
    decode_output(
        diwan()
            .args(["generate", jar, "--interface", interface])
            .output()
            .unwrap(),
    )
}

#[tokio::test]
async fn the_generated_code_compiles_and_calls_the_service() {
    let (code, out, err) = run_generate(JAR, "com.shop.facade.OddService");
    assert_eq!(code, 0, "{err}");
    assert_eq!(
        out.trim_end(),
        include_str!("data/odd_service.rs.txt").trim_end()
    );

    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .publish(UsersServer::new(Service))
        .start()
        .unwrap();
    let url = format!("bolt://{}", server.local_addr());
    let client = generated::OddServiceClient::direct(&url, ConsumerOptions::default()).unwrap();
    let user = generated::UserRequest {
        name: Some("Ann".into()),
        age: 30,
        id: Some(7),
    };
    assert_eq!(
        client.take_user(Some(user)).await.unwrap().as_deref(),
        Some("Ann 7")
    );
}

#[test]
fn a_wrong_name_or_file_is_explained() {
    let (code, out, err) = run_generate(JAR, "com.shop.ShopService");
    assert!(
        code != 0 && out.is_empty() && err.contains("it has com.shop.facade.ShopService"),
        "{err}"
    );
    let (code, _, err) = run_generate(
        concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
        "com.x.Shop",
    );
    assert!(code != 0 && err.contains("Cargo.toml: "), "{err}");
}
