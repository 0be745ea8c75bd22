//! `diwan cert`: certificates to begin with.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_node::dev_certificates::Authority;

pub(crate) const HELP: &str = "\
Examples:
  diwan cert dev 10.0.0.1 10.0.0.2 10.0.0.3    ca.pem, and a certificate and key for each node
  diwan cert dev shop.example --dir certs      one more, of the authority that is there

An authority whose key lies beside its certificates is for trying out and for closed networks: whoever has ca.key is everybody.

Exit codes: 0 done, 1 not done, 2 command line.";

#[derive(Subcommand)]
pub(crate) enum Cert {
    /// Make an authority, and a certificate for each name
    Dev(DevArguments),
}

#[derive(Args)]
pub(crate) struct DevArguments {
    /// Addresses and host names, as others know them
    #[arg(required = true)]
    names: Vec<String>,
    /// Where to write them
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// They end after so many days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

pub(crate) fn run(command: &Cert) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let Cert::Dev(DevArguments { names, dir, days }) = command;
    let authority = Authority::open(dir, *days)?;
    for name in names {
        let (certificate_file, key_file) = authority.issue(name)?;
        println!(
            "[tls]\ncertificate = {:?}\nkey = {:?}\nca = {:?}\n",
            certificate_file.display().to_string(),
            key_file.display().to_string(),
            dir.join("ca.pem").display().to_string()
        );
    }
    Ok(ExitCode::SUCCESS)
}
