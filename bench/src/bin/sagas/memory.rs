//! Measures the memory of waiting and of remembered sagas, and the latency of a signal.

use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_service_saga::engine::{
    Call, Command, Config, Outcome, RememberLimits, Request, SagaName, Sagas,
};
use diwan_service_saga::host::{Host, Invoker, Promise, Start};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::BoxError;

const SIGNAL_COUNT: u64 = 1_000;

/// Participants that return a small object. They note when the state after the wait is called.
#[derive(Default)]
pub(crate) struct PaymentParticipants {
    confirmed_at: Mutex<Option<Instant>>,
}

impl Invoker for PaymentParticipants {
    fn invoke(&self, call: Call) -> Promise<Outcome> {
        if &*call.service.state == "Confirm" {
            *self.confirmed_at.lock() = Some(Instant::now());
        }
        let result = json!({"booking": format!("{}-{}", call.saga, call.id.number)});
        Box::pin(std::future::ready(Outcome::Value(result.into())))
    }
}

/// Returns a definition that makes two calls, waits for a day, and makes a third call.
fn payment_definition() -> Value {
    let task = |account: &str, next: &str| {
        json!({
            "Type": "ServiceTask", "ServiceName": "bank", "ServiceMethod": "book",
            "Input": [account, "$.[cents]"], "Next": next,
        })
    };
    let wait = json!({
        "Type": "Wait", "Signal": "paid", "TimeoutSeconds": 86_400, "Next": "Confirm", "OnTimeout": "Done",
    });

    json!({"Name": "payment", "StartState": "Debit", "States": {
        "Debit": task("$.[from]", "Pay"), "Pay": task("$.[to]", "Await"), "Await": wait,
        "Confirm": task("$.[from]", "Done"), "Done": {"Type": "Succeed"},
    }})
}

/// Returns a start whose ID has the length of a UUID, and whose values differ between sagas.
fn payment_start(number: u64) -> Start {
    let scattered = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let params = [
        ("from", json!(format!("DE{:020}", scattered / 3))),
        ("to", json!(format!("DE{:020}", scattered / 7))),
        ("cents", json!(scattered % 100_000)),
    ];
    Start {
        id: format!("{scattered:016x}-{:019}", scattered / 11),
        machine: "payment".into(),
        business_key: Some(format!("order-{number}")),
        params: Map::from_iter(params.map(|(name, value)| (name.to_owned(), value))),
        ..Start::default()
    }
}

/// Returns a figure of this process's status, such as `VmRSS`, in bytes.
fn memory_bytes(name: &str) -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with(name));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok());
    kib.unwrap_or(f64::NAN) * 1_024.0
}

/// Starts `count` sagas that wait, and then sends signals to some of them, one at a time.
pub(crate) async fn measure_waiting(
    host: &Host,
    participants: Arc<PaymentParticipants>,
    count: u64,
    in_flight: u64,
) -> Result<Value, BoxError> {
    host.define(String::new(), payment_definition().to_string())
        .await?;

    let workers = (0..in_flight).map(|first| {
        let host = host.clone();
        tokio::spawn(async move {
            for number in (first..count).step_by(in_flight as usize) {
                host.start(payment_start(number), Duration::ZERO).await?;
            }
            Ok::<_, BoxError>(())
        })
    });
    for worker in workers.collect::<Vec<_>>() {
        worker.await??;
    }
    while host.counts().calls > 0 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(host.counts().running, count);

    let mut latencies = Vec::new();
    for number in (0..count).step_by(count.div_ceil(SIGNAL_COUNT) as usize) {
        let saga = SagaName::Id(payment_start(number).id);
        let sent_at = Instant::now();
        host.signal(saga, "paid", json!({"state": "PAID"})).await?;
        latencies.push(loop {
            if let Some(confirmed_at) = participants.confirmed_at.lock().take() {
                break confirmed_at - sent_at;
            }
            tokio::task::yield_now().await;
        });
    }

    latencies.sort();
    Ok(json!({
        "mode": "waiting-sagas", "sagas": count,
        "peak_mib": (memory_bytes("VmHWM") / f64::from(1 << 20)).round(),
        "signal_ms": latencies[latencies.len() / 2].as_micros() as f64 / 1_000.0,
    }))
}

/// Runs twice `count` sagas in an engine that remembers `count`, so that it also evicts them.
pub(crate) fn measure_remembered(count: u64) -> Result<Value, BoxError> {
    let mut sagas = Sagas::new(Config::default());
    let mut effects = Vec::new();
    let definition =
        json!({"Name": "payment", "StartState": "Done", "States": {"Done": {"Type": "Succeed"}}});
    let define = Command::Define {
        tenant: String::new(),
        text: definition.to_string(),
    };
    sagas.apply(0, define, &mut effects)?;
    let limits = RememberLimits::new(u64::MAX, count);
    sagas.execute(0, Request::Remember(limits), &mut effects)?;

    let before_bytes = memory_bytes("VmRSS");
    for number in 0..2 * count {
        let start = payment_start(number);
        let command = Command::Start {
            id: start.id.into(),
            machine: start.machine.into(),
            tenant: start.tenant.into(),
            business_key: start.business_key,
            params: start.params.into(),
        };
        sagas.apply(number, command, &mut effects)?;
        effects.clear();
    }

    assert_eq!(sagas.remember_status().count, count);
    let bytes = (memory_bytes("VmHWM") - before_bytes) / count as f64;
    Ok(json!({"mode": "remembered-sagas", "sagas": count, "bytes_per_saga": bytes.round()}))
}
