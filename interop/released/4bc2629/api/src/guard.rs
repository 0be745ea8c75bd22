//! Rate limits and circuit breakers: `diwan::guard` and `#[diwan::guarded]`.

use diwan::boot::Result;
use diwan::guard::{self, Call, Guard, GuardLayer, Refused, Rules};
use tower::{Layer as _, ServiceExt as _, service_fn};

use crate::expect;

/// The rules admit no call or count concurrent calls, so no result depends on timing.
const RULES: &str = r#"{
    "flow": [{"resource": "closed", "count": 0}, {"resource": "single", "grade": 0, "count": 1}],
    "degrade": [{"resource": "fragile", "grade": 2, "count": 1, "minRequestAmount": 2,
                 "statIntervalMs": 600000, "timeWindow": 600}],
    "authority": [{"resource": "private", "limitApp": "shop", "strategy": 0}]
}"#;

#[derive(Debug, PartialEq)]
enum PaymentError {
    Rejected(String),
    Failed,
}

impl From<Refused> for PaymentError {
    fn from(refused: Refused) -> Self {
        Self::Rejected(refused.resource.to_string())
    }
}

#[diwan::guarded("closed")]
async fn closed() -> std::result::Result<u32, PaymentError> {
    Ok(1)
}

#[diwan::guarded("open")]
fn open() -> std::result::Result<u32, PaymentError> {
    Ok(2)
}

pub async fn check() -> Result<()> {
    expect("invalid rules", Rules::parse("{").is_err(), true)?;
    let rules = Rules::parse(RULES)?;
    expect("rule count", rules.count(), 4)?;
    let global = Guard::global();
    global.set_rules(rules);

    let rejected = |resource: &str| Err(PaymentError::Rejected(resource.to_owned()));
    expect("a limit of zero", closed().await, rejected("closed"))?;
    expect("no rule", open(), Ok(2))?;
    let service = service_fn(async |number: u32| Ok::<_, PaymentError>(number));
    let layered = GuardLayer::new("closed").layer(service).oneshot(3).await;
    expect("a tower layer", layered, rejected("closed"))?;

    let single = global.resource("single");
    let running = single.enter_blocking(Call::default())?;
    let second = guard::run_blocking(&single, || Ok(4));
    expect("a concurrent call", second, rejected("single"))?;
    drop(running);
    let later = guard::run_blocking(&single, || Ok::<_, PaymentError>(4));
    expect("a later call", later, Ok(4))?;

    let fragile = global.resource("fragile");
    for expected in [
        Err(PaymentError::Failed),
        Err(PaymentError::Failed),
        rejected("fragile"),
    ] {
        let result = guard::run(&fragile, async { Err(PaymentError::Failed) }).await;
        expect("a circuit breaker", result, expected)?;
    }

    let private = global.resource("private");
    for (caller, admitted) in [("shop", true), ("stranger", false)] {
        let call = Call {
            caller,
            ..Call::default()
        };
        expect(caller, private.enter_blocking(call).is_ok(), admitted)?;
    }

    let reports = global.report();
    let report = reports.iter().find(|report| &*report.resource == "single");
    let counts = report.map(|report| (report.figures.pass, report.figures.refused));
    expect("passed and rejected calls", counts, Some((2, 1)))
}
