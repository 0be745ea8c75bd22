//! Cases for Bolt without SOFARPC. Each protocol version uses its own connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan::hessian::{Encode, Encoder};
use diwan::net::bolt::{CallError, Client, ClientOptions, Handler};
use diwan_wire_bolt::{FrameWriter, Head, Kind, Version};
use tokio::time::sleep;

use super::{CaseFailure, CaseRunner, Outcome, check_equal, check_true};
use crate::greeting::{GREETING_CLASS, Greeter, Greeting, GreetingCalls, v1_request_head};

const TIMEOUT: Duration = Duration::from_secs(3);

struct GreetingCaller {
    client: Client,
    head: Head,
}

impl GreetingCaller {
    async fn greet(&self, text: &str, count: i32) -> Result<Greeting, CaseFailure> {
        let greeting = Greeting::new(text, count);
        let peer = self.client.peer();
        Ok(peer
            .greet(self.head, GREETING_CLASS, &greeting, TIMEOUT)
            .await?)
    }

    fn send_oneway(&self, text: &str) -> Outcome {
        let sent = self.client.peer().oneway(|out, id| {
            let kind = Kind::Oneway { timeout_ms: -1 };
            let head = Head {
                id,
                kind,
                ..self.head
            };
            let mut writer = FrameWriter::begin(out, head, GREETING_CLASS);
            let mut encoder = Encoder::new(diwan::hessian::Dialect::Draft, writer.content());
            Greeting::new(text, 0).encode(&mut encoder);
            writer
                .finish()
                .map_err(|error| CallError::Unsendable(error.to_string()))
        });
        Ok(sent.map_err(|error| error.to_string())?)
    }
}

/// Runs every case against the server of `Greeting` at `addr`.
pub async fn run_greeting_cases(run: &mut CaseRunner, addr: SocketAddr) {
    let v1 = v1_request_head(TIMEOUT);
    for (name, version, switch) in [
        ("v1", Version::V1, 0),
        ("v2", Version::V2, 0),
        ("v2-crc", Version::V2Crc, 1),
        ("v2-no-crc", Version::V2Crc, 0),
    ] {
        let handler = || -> std::rc::Rc<dyn Handler> { Greeter::client() };
        let options = ClientOptions {
            handler: Some(Arc::new(handler)),
            ..ClientOptions::default()
        };

        let head = Head {
            version,
            switch,
            ..v1
        };
        match Client::connect(addr, options) {
            Ok(client) => {
                run_cases_for_version(
                    run,
                    &format!("bolt-{name}"),
                    &GreetingCaller { client, head },
                )
                .await
            }
            Err(error) => println!("WRONG bolt-{name}: {error}"),
        }
    }
}

/// Runs the plain Bolt cases with one protocol version. The text of a greeting selects what the
/// server does, and `prefix` starts the name of each case.
async fn run_cases_for_version(run: &mut CaseRunner, prefix: &str, caller: &GreetingCaller) {
    run.case(&format!("{prefix}-sync"), async {
        check_equal(
            &Greeting::new("gnirts", 8),
            &caller.greet("string", 7).await?,
        )
    })
    .await;

    run.case(&format!("{prefix}-oneway"), async {
        let before = caller.greet("count", 0).await?.count;
        for _ in 0..3 {
            caller.send_oneway("oneway")?;
        }
        let started = Instant::now();
        loop {
            let count = caller.greet("count", 0).await?.count;
            if count == before + 3 || started.elapsed() > TIMEOUT {
                return check_equal(&(before + 3), &count);
            }
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;

    run.case(&format!("{prefix}-timeout"), async {
        let peer = caller.client.peer();
        let greeting = Greeting::new("sleep", 600);
        let short_timeout = Duration::from_millis(300);
        let outcome = peer
            .greet(caller.head, GREETING_CLASS, &greeting, short_timeout)
            .await;
        let text = outcome.err().map_or_else(
            || "the call succeeded unexpectedly".into(),
            |error| error.to_string(),
        );
        check_true(&text, text.contains("no response within"))?;
        // The late response must not be mistaken for that of the next call.
        sleep(Duration::from_millis(500)).await;
        check_equal(&Greeting::new("x", 1), &caller.greet("x", 0).await?)
    })
    .await;

    run.case(&format!("{prefix}-exception"), async {
        let text = expect_error_text(caller, GREETING_CLASS, "throw").await;
        check_true(&text, text.contains("thrown 5"))
    })
    .await;

    run.case(&format!("{prefix}-no-processor"), async {
        let text = expect_error_text(caller, b"com.diwan.interop.Tag", "nobody").await;
        check_true(&text, text.contains("com.diwan.interop.Tag"))
    })
    .await;

    run.case(&format!("{prefix}-server-calls"), async {
        let response = caller.greet("call me", 21).await?;
        check_equal(&Greeting::new("client got: from the server", 42), &response)
    })
    .await;
}

async fn expect_error_text(caller: &GreetingCaller, class: &[u8], text: &str) -> String {
    let greeting = Greeting::new(text, 5);
    let peer = caller.client.peer();
    let outcome = peer.greet(caller.head, class, &greeting, TIMEOUT).await;
    outcome.err().map_or_else(
        || "the call succeeded unexpectedly".into(),
        |error| error.to_string(),
    )
}
