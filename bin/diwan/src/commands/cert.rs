//! `diwan cert`: certificates for development.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::parse_duration;
use diwan_node::dev_certificates::Authority;

use super::{Result, RunCommand};

#[derive(Args)]
pub(super) struct Cert {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a certificate authority, if there is none, and a certificate for each name
    Dev {
        /// IP addresses or host names under which the nodes are reached
        #[arg(required = true)]
        names: Vec<String>,
        /// Directory for the certificates and keys
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// Validity period, from 1d to 3650d
        #[arg(long, alias = "days", value_name = "DURATION", default_value = "365d")]
        #[arg(value_parser = parse_days)]
        validity: u16,
    },
}

fn parse_days(text: &str) -> std::result::Result<u16, &'static str> {
    const DAY_S: u64 = 86_400;
    let days = parse_duration(text, Duration::from_secs(DAY_S))
        .ok()
        .and_then(|duration| u16::try_from(duration.as_secs().div_ceil(DAY_S)).ok());
    days.filter(|days| (1..=3650).contains(days))
        .ok_or("expected a duration from 1d to 3650d")
}

impl RunCommand for Cert {
    const ABOUT: &'static str = "Create TLS certificates for development and closed networks";

    fn run(self) -> Result<ExitCode> {
        let Command::Dev {
            names,
            dir,
            validity,
        } = self.command;

        let authority = Authority::open(&dir, validity)?;
        for name in &names {
            let (certificate_file, key_file) = authority.issue(name)?;
            let [certificate, key, ca] = [certificate_file, key_file, dir.join("ca.pem")];
            println!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n");
        }
        Ok(ExitCode::SUCCESS)
    }
}
