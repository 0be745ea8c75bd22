//! Creates certificates for development and private networks.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// Error from creating a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{0:?} is not a valid IP address or host name")]
    Name(String),
    #[error("{0}: {1}")]
    Io(PathBuf, std::io::Error),
    #[error("{0}: {1}")]
    Key(PathBuf, rcgen::Error),
    #[error("the CA key {0} exists, but its certificate is missing")]
    CertificateMissing(PathBuf),
    #[error(
        "{0} exists, but its key {1} is missing; restore the key, or create a new CA in another --dir"
    )]
    KeyMissing(PathBuf, PathBuf),
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
}

type CertificateResult<T> = Result<T, CertificateError>;

/// A certificate authority whose files are in one directory.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    dir: PathBuf,
    days: u16,
}

impl Authority {
    /// Opens the authority in `dir`, or creates one. Its certificates are valid for `days`.
    pub fn open(dir: &Path, days: u16) -> CertificateResult<Self> {
        fs::create_dir_all(dir).map_err(|error| CertificateError::Io(dir.to_owned(), error))?;
        Ok(Self {
            issuer: load_or_create_authority(dir, days)?,
            dir: dir.to_owned(),
            days,
        })
    }

    /// Writes a certificate and its key for an address or host name, and returns their paths.
    pub fn issue(&self, name: &str) -> CertificateResult<(PathBuf, PathBuf)> {
        let Self { issuer, dir, days } = self;
        let is_plain =
            |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '-' | ':' | '*');
        if name.is_empty() || !name.chars().all(is_plain) {
            return Err(CertificateError::Name(name.to_owned()));
        }

        let mut params = CertificateParams::new(vec![name.to_owned()])?;
        set_validity(&mut params, *days);
        params
            .distinguished_name
            .push(DnType::CommonName, name.to_owned());
        // Python 3.13 and later reject a certificate without it.
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];

        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, issuer)?;

        let file = name.replace([':', '*'], "_");
        let certificate_file = dir.join(format!("{file}.pem"));
        let key_file = dir.join(format!("{file}.key"));
        write_atomically(&key_file, &key.serialize_pem(), 0o600)?;
        write_atomically(&certificate_file, &certificate.pem(), 0o644)?;
        Ok((certificate_file, key_file))
    }
}

fn load_or_create_authority(dir: &Path, days: u16) -> CertificateResult<Issuer<'static, KeyPair>> {
    let certificate_file = dir.join("ca.pem");
    let key_file = dir.join("ca.key");
    let mut params = CertificateParams::new(Vec::new())?;
    set_validity(&mut params, days.saturating_mul(10));
    params
        .distinguished_name
        .push(DnType::CommonName, "Diwan development authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

    if key_file.exists() {
        let key = fs::read_to_string(&key_file)
            .map_err(|error| CertificateError::Io(key_file.clone(), error))?;
        let key = KeyPair::from_pem(&key)
            .map_err(|error| CertificateError::Key(key_file.clone(), error))?;
        if !certificate_file.exists() {
            return Err(CertificateError::CertificateMissing(key_file));
        }
        return Ok(Issuer::new(params, key));
    }

    if certificate_file.exists() {
        return Err(CertificateError::KeyMissing(certificate_file, key_file));
    }

    let key = KeyPair::generate()?;
    write_atomically(&key_file, &key.serialize_pem(), 0o600)?;
    write_atomically(&certificate_file, &params.self_signed(&key)?.pem(), 0o644)?;
    Ok(Issuer::new(params, key))
}

fn set_validity(params: &mut CertificateParams, days: u16) {
    // Validity starts one day early to tolerate clock skew.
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

fn write_atomically(path: &Path, text: &str, mode: u32) -> CertificateResult<()> {
    let io_error = |error| CertificateError::Io(path.to_owned(), error);
    let mut temporary_path = path.as_os_str().to_owned();
    temporary_path.push(".part");
    let temporary_path = PathBuf::from(temporary_path);

    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(mode);
    let written = file.open(&temporary_path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        diwan_core_directories::replace_atomically(&file, &temporary_path, path)
    });
    written.map_err(io_error)
}
