//! `diwan drain`: takes an instance out of service before it is stopped.

use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use diwan_core_terminal::replace_control_chars;
use diwan_core_terminal::time::parse_millis;
use diwan_wire_admin::Reason;
use diwan_wire_admin::instances::{AppInstance, DrainQuery, DrainState, DrainStatus};

use super::{format_warnings, send_with_confirmation};
use crate::Result;
use crate::commands::RunCommand;
use crate::options::{Node, with_default};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("30s")))]
pub(in crate::commands) struct Drain {
    /// Address of the instance, ADDRESS:PORT, its label diwan.instance, or LABEL@ADDRESS
    instance: String,
    /// Wait until the process can be stopped
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait; the drain continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_millis)]
    timeout: u64,
    /// Time for which callers cache their lists [default: 2s for SOFARPC, 7s for Dubbo, otherwise 35s]
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    cache_time: Option<u64>,
    /// Time over which the instance's weight rises after its restart
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    warm_up: Option<u64>,
    /// Drain the last instance of a service or group without asking, and accept an incomplete drain
    #[arg(long)]
    force: bool,
    /// Keep the instance drained until --undo, also across restarts
    #[arg(long, conflicts_with = "warm_up")]
    hold: bool,
    /// Send work to the instance again
    #[arg(long, conflicts_with_all = ["wait", "cache_time", "warm_up", "force", "hold"])]
    undo: bool,
    #[command(flatten)]
    node: Node,
}

impl RunCommand for Drain {
    const ABOUT: &'static str = "Stop sending work to an instance, so that it can be restarted";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/instances");
        let path = [&self.instance, "drain"];
        if self.undo {
            let line = format!("{} receives work again", self.instance);
            api.delete(&path).print_confirmation(line)?;
            return Ok(ExitCode::SUCCESS);
        }

        let mut status: DrainStatus =
            send_with_confirmation(self.force, Reason::LastInstance, |force| {
                let query = DrainQuery {
                    wait_ms: None,
                    cache_ms: self.cache_time,
                    warm_up_ms: self.warm_up,
                    force,
                    hold: self.hold,
                };
                api.post(&path).query(&query).fetch()
            })?;
        if self.wait {
            status = self.wait_until_drained(status)?;
            if status.is_incomplete {
                return Err(status.describe_incompleteness().into());
            }
        }

        let text = || format_drain(&status) + &format_warnings(&status.warnings);
        self.node.print(&serde_json::to_value(&status)?, text);
        Ok(ExitCode::SUCCESS)
    }
}

impl Drain {
    /// Polls the drain, and prints a line whenever it waits for other things than before.
    fn wait_until_drained(&self, mut status: DrainStatus) -> Result<DrainStatus> {
        let started = Instant::now();
        let mut printed = Vec::new();

        while status.state == DrainState::Draining {
            let awaited =
                Vec::from_iter(status.waiting.iter().map(|it| (it.kind, it.name.clone())));
            if awaited != printed {
                eprintln!(
                    "waiting for {}",
                    replace_control_chars(&status.describe_waiting())
                );
                printed = awaited;
            }
            if started.elapsed() >= Duration::from_millis(self.timeout) {
                let id = &status.instance;
                return Err(format!(
                    "{id} is still draining, and waits for {}",
                    status.describe_waiting()
                )
                .into());
            }

            sleep(POLL_INTERVAL);
            let request = self.node.api("/instances").get(&[&status.instance]);
            let instance: Option<AppInstance> = request.fetch_if_exists()?;
            let drain = instance.and_then(|instance| instance.drain);
            status = drain
                .filter(|drain| drain.state != DrainState::WarmingUp)
                .ok_or("the instance receives work again, because it has restarted or the drain was undone")?;
        }
        Ok(status)
    }
}

pub(super) fn format_drain(status: &DrainStatus) -> String {
    let id = &status.instance;
    match status.state {
        DrainState::Draining => format!(
            "{id} is draining, and waits for {}\n",
            status.describe_waiting()
        ),
        DrainState::Drained if status.is_incomplete => format!("{id} is only partly drained\n"),
        DrainState::Stopped if status.is_held => {
            format!("{id} has stopped, and stays drained until --undo\n")
        }
        DrainState::Drained => format!("{id} is drained and can be stopped\n"),
        DrainState::Stopped => format!("{id} has stopped, and returns when it has started again\n"),
        DrainState::WarmingUp => format!("{id} has restarted and is warming up\n"),
    }
}
