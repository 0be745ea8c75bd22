//! Certificate expiry warnings, and reloading of certificate files while the node runs.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use diwan_runtime::NodeTls;

use super::security::node_tls;
use super::settings::Tls;
use crate::ConfigError;

/// Interval between checks of the certificate files for changes.
const PAUSE: Duration = Duration::from_secs(10);

/// Number of days before a certificate expires at which daily warnings start.
const SOON_DAYS: f64 = 14.0;
const DAY: Duration = Duration::from_secs(86_400);

/// Expiry time of the certificate in use, in seconds since the Unix epoch.
///
/// The file may already contain a different certificate. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct End(Arc<Mutex<Option<i64>>>);

impl End {
    fn set(&self, path: &Path) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = end_of(path);
    }

    pub(crate) fn days_left(&self) -> Option<f64> {
        let end = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        end.map(days_until)
    }
}

/// Reloads the node's certificate whenever its files change.
pub(crate) async fn keep(tls: Tls, used: NodeTls, end: End) {
    let (Some(chain), Some(key), Some(ca)) = (&tls.certificate, &tls.key, &tls.ca) else {
        return;
    };
    end.set(chain);
    let load = || {
        let new = node_tls(&tls)?;
        // Check the issuer now. Otherwise a wrong CA would only be noticed when connections fail.
        let issued = diwan_net::check_issuer(chain, ca);
        issued.map_err(|error| ConfigError(format!("tls.certificate: {error}")))?;
        new.iter().for_each(|new| used.replace(new));
        end.set(chain);
        Ok(())
    };
    renew(vec![chain.clone(), key.clone(), ca.clone()], load).await;
}

/// Calls `load` whenever the files change, and warns about certificates that expire soon.
///
/// The old certificates stay in use until the new files load successfully.
pub(crate) async fn renew(files: Vec<PathBuf>, load: impl Fn() -> Result<(), ConfigError>) {
    let mut seen = changed(&files);
    warn_of_ends(&files);
    let mut warned = Instant::now();
    loop {
        tokio::time::sleep(PAUSE).await;
        if warned.elapsed() >= DAY {
            warn_of_ends(&files);
            warned = Instant::now();
        }
        let now = changed(&files);
        if now == seen {
            continue;
        }
        match load() {
            Ok(()) => {
                seen = now;
                warn_of_ends(&files);
                tracing::info!("reloaded the certificate, new connections use it");
            }
            // One file may be written before the others, so the next iteration retries.
            Err(error) => {
                tracing::warn!(%error, "keeping the old certificate: the new files are invalid or do not match")
            }
        }
    }
}

fn warn_of_ends(files: &[PathBuf]) {
    for path in files {
        let certificate = path.display();
        match end_of(path).map(days_until) {
            Some(days) if days < 0.0 => {
                tracing::warn!(%certificate, "certificate has expired; peers will reject it");
            }
            Some(days) if days < SOON_DAYS => {
                tracing::warn!(%certificate, days = days as u64, "certificate expires soon");
            }
            _ => {}
        }
    }
}

/// Returns the modification time of each file.
fn changed(files: &[PathBuf]) -> Vec<Option<SystemTime>> {
    let files = files.iter();
    files
        .map(|path| std::fs::metadata(path).and_then(|it| it.modified()).ok())
        .collect()
}

/// Returns the number of days until `end`, which is negative if `end` is in the past.
fn days_until(end: i64) -> f64 {
    (end - jiff::Timestamp::now().as_second()) as f64 / 86_400.0
}

/// Returns the expiry time of the first certificate in a PEM file, in seconds since the Unix epoch.
/// Returns `None` if the file has no certificate.
pub(crate) fn end_of(path: &Path) -> Option<i64> {
    let blocks = pem::parse_many(std::fs::read(path).ok()?).ok()?;
    let certificate = blocks.iter().find(|block| block.tag() == "CERTIFICATE")?;
    not_after(certificate.contents())
}

/// Returns a certificate's `notAfter` time in seconds since the Unix epoch (RFC 5280, 4.1).
fn not_after(der: &[u8]) -> Option<i64> {
    let elements = |der: &[u8]| {
        yasna::parse_der(der, |sequence| {
            sequence.collect_sequence_of(|it| it.read_der())
        })
        .ok()
    };
    let fields = elements(elements(der)?.first()?)?;
    // The optional version, serial number, algorithm and issuer precede the validity.
    let first = yasna::parse_der(fields.first()?, |it| it.read_tagged_der()).ok()?;
    let has_version = first.tag() == yasna::Tag::context(0);
    let validity = elements(fields.get(3 + usize::from(has_version))?)?;
    let end = yasna::parse_der(validity.get(1)?, |time| {
        if time.lookahead_tag()? == yasna::tags::TAG_UTCTIME {
            Ok(time.read_utctime()?.datetime().unix_timestamp())
        } else {
            Ok(time.read_generalized_time()?.datetime().unix_timestamp())
        }
    });
    end.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_certificate_is_read() {
        for (year, seconds) in [(2031, 1_927_065_600), (2055, 2_684_448_000_i64)] {
            let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 25);
            let key = rcgen::KeyPair::generate().unwrap();
            let made = params.self_signed(&key).unwrap();
            assert_eq!(not_after(made.der()), Some(seconds), "{year}");
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("node.pem");
            std::fs::write(&path, made.pem()).unwrap();
            assert_eq!(end_of(&path), Some(seconds));
            for cut in 0..200 {
                assert_eq!(not_after(&made.der()[..cut]), None);
            }
        }
    }
}
