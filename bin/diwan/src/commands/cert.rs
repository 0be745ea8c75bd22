//! `diwan cert`: certificates to begin with.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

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

type Done<T> = Result<T, Box<dyn std::error::Error>>;

pub(crate) fn run(command: &Cert) -> Done<ExitCode> {
    let Cert::Dev(DevArguments { names, dir, days }) = command;
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let authority = authority(dir, *days)?;
    for name in names {
        let is_plain =
            |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '-' | ':' | '*');
        if name.is_empty() || !name.chars().all(is_plain) {
            return Err(format!("{name:?} is neither an address nor a host name").into());
        }
        let mut params = CertificateParams::new(vec![name.clone()])?;
        lasts(&mut params, *days);
        params
            .distinguished_name
            .push(DnType::CommonName, name.clone());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &authority)?;
        let file = name.replace([':', '*'], "_");
        let (certificate_file, key_file) = (
            dir.join(format!("{file}.pem")),
            dir.join(format!("{file}.key")),
        );
        write(&key_file, &key.serialize_pem(), 0o600)?;
        write(&certificate_file, &certificate.pem(), 0o644)?;
        println!(
            "[tls]\ncertificate = {:?}\nkey = {:?}\nca = {:?}\n",
            certificate_file.display().to_string(),
            key_file.display().to_string(),
            dir.join("ca.pem").display().to_string()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// The one that is there, or a new one.
fn authority(dir: &Path, days: u16) -> Done<Issuer<'static, KeyPair>> {
    let (certificate_file, key_file) = (dir.join("ca.pem"), dir.join("ca.key"));
    let mut params = CertificateParams::new(Vec::new())?;
    lasts(&mut params, days.saturating_mul(10));
    params
        .distinguished_name
        .push(DnType::CommonName, "Diwan development authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if key_file.exists() {
        let key = fs::read_to_string(&key_file)?;
        let key =
            KeyPair::from_pem(&key).map_err(|error| format!("{}: {error}", key_file.display()))?;
        if !certificate_file.exists() {
            return Err(format!("{} is there, but not its certificate", key_file.display()).into());
        }
        return Ok(Issuer::new(params, key));
    }
    if certificate_file.exists() {
        let (certificate, key) = (certificate_file.display(), key_file.display());
        return Err(format!("{certificate} is there, but not {key}: bring that back, or make a new authority in another --dir").into());
    }
    let key = KeyPair::generate()?;
    write(&key_file, &key.serialize_pem(), 0o600)?;
    write(&certificate_file, &params.self_signed(&key)?.pem(), 0o644)?;
    Ok(Issuer::new(params, key))
}

fn lasts(params: &mut CertificateParams, days: u16) {
    // Clocks differ.
    let today = TimeZone::UTC.to_datetime(Timestamp::now()).date();
    let date = |days: i32| {
        let date = today.saturating_add(days.days());
        rcgen::date_time_ymd(
            date.year().into(),
            date.month().unsigned_abs(),
            date.day().unsigned_abs(),
        )
    };
    params.not_before = date(-1);
    params.not_after = date(days.into());
}

fn write(path: &Path, text: &str, mode: u32) -> Done<()> {
    let at = |error| format!("{}: {error}", path.display());
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let part = PathBuf::from(part);
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(mode);
    let written = file.open(&part).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(at)?;
    fs::rename(&part, path).map_err(at)?;
    Ok(())
}
