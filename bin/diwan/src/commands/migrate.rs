//! `diwan migrate`, whose arguments and logic are in the crate `diwan-migrate`.

use std::process::ExitCode;

pub(super) use diwan_migrate::Migrate;

use super::{Result, Run};

impl Run for Migrate {
    const ABOUT: &'static str =
        "Move the data of Nacos, Apollo or RocketMQ to Diwan, without downtime";

    fn run(self) -> Result<ExitCode> {
        Ok(crate::exit_code(crate::block_on(self.execute())??))
    }
}
