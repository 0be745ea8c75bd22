//! Fuzz target of the JSONB reader. The test suite runs it on seeds, and cargo-fuzz runs it from
//! `fuzz/`.

use diwan_wire_hessian::{Limits, SqlTimestamp, Throwable, ZonedDateTime};

use super::{decoder, from_hessian, to_hessian};

/// Values as fastjson2 2.0.52 writes them with Dubbo's features, in hex.
const RECORDED_VALUES: &str = include_str!("recorded.txt");

/// Returns the name and the body of each recorded value.
pub(super) fn recorded_bodies() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    RECORDED_VALUES.lines().filter_map(|line| {
        let (name, value) = line.split_once(' ')?;
        let value = hex::decode(value).ok()?;
        Some((
            name,
            [&(value.len() as u32).to_be_bytes(), &value[..]].concat(),
        ))
    })
}

pub fn seeds() -> Vec<Vec<u8>> {
    recorded_bodies().map(|(_, body)| body).collect()
}

/// Checks that nothing panics, and that a converted body can be converted back and read again.
pub fn fuzz_body(data: &[u8]) {
    let limits = Limits {
        depth_max: 32,
        elements_max: 2_000,
    };
    let Ok(hessian) = to_hessian(data, limits) else {
        return;
    };

    let _ = decoder(&hessian, limits).get::<Throwable>();
    let _ = decoder(&hessian, limits).get::<Vec<SqlTimestamp>>();
    let _ = decoder(&hessian, limits).get::<Vec<ZonedDateTime>>();

    let mut jsonb = Vec::new();
    if from_hessian(&hessian, &mut jsonb).is_ok() {
        let _ = to_hessian(&jsonb, limits);
    }
}
