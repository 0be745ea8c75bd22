//! Certificate expiry warnings, and reloading of certificate files while the node runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use diwan_storage_runtime::NodeTls;
use parking_lot::Mutex;

use crate::settings::Tls;
use crate::settings::node_security::load_node_tls;
use crate::settings::read_expiry_time;
use diwan_service_role::settings::ConfigError;

/// Interval between checks of the certificate files for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Number of days before a certificate expires at which daily warnings start.
const EXPIRY_WARNING_DAYS: f64 = 14.0;
const DAY: Duration = Duration::from_secs(86_400);

/// Expiry time of the certificate in use, in seconds since the Unix epoch.
///
/// The file may already contain a different certificate. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ActiveCertificateExpiry(Arc<Mutex<Option<i64>>>);

impl ActiveCertificateExpiry {
    fn load_from(&self, path: &Path) {
        *self.0.lock() = read_expiry_time(path);
    }

    pub(crate) fn days_left(&self) -> Option<f64> {
        let expiry = self.0.lock();
        expiry.map(days_until)
    }
}

/// Reloads the node's certificate whenever its files change.
pub(crate) async fn keep_node_certificate_current(
    tls: Tls,
    active_tls: NodeTls,
    expiry: ActiveCertificateExpiry,
) {
    let (Some(chain), Some(key), Some(ca)) = (&tls.certificate, &tls.key, &tls.ca) else {
        return;
    };
    expiry.load_from(chain);

    let load = || {
        let new = load_node_tls(&tls)?;
        // Check the issuer now. Otherwise a wrong CA would only be noticed when connections fail.
        let issued = diwan_core_net::check_issuer(chain, ca);
        issued.map_err(|error| ConfigError(format!("tls.certificate: {error}")))?;
        new.iter().for_each(|new| active_tls.replace(new));
        expiry.load_from(chain);
        Ok(())
    };

    reload_on_change(vec![chain.clone(), key.clone(), ca.clone()], load).await;
}

/// Calls `load` whenever the files change, and warns about certificates that expire soon.
///
/// The old certificates stay in use until the new files load successfully.
pub(crate) async fn reload_on_change(
    files: Vec<PathBuf>,
    load: impl Fn() -> Result<(), ConfigError>,
) {
    let mut loaded_times = modification_times(&files);
    warn_about_expiry(&files);
    let mut warned_at = Instant::now();

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;

        if warned_at.elapsed() >= DAY {
            warn_about_expiry(&files);
            warned_at = Instant::now();
        }

        let current_times = modification_times(&files);
        if current_times == loaded_times {
            continue;
        }

        match load() {
            Ok(()) => {
                loaded_times = current_times;
                warn_about_expiry(&files);
                tracing::info!("reloaded the certificate, new connections use it");
            }
            // One file may be written before the others, so the next iteration retries.
            Err(error) => {
                tracing::warn!(%error, "keeping the old certificate: the new files are invalid or do not match")
            }
        }
    }
}

fn warn_about_expiry(files: &[PathBuf]) {
    for path in files {
        let certificate = path.display();
        match read_expiry_time(path).map(days_until) {
            Some(days) if days < 0.0 => {
                tracing::warn!(%certificate, "certificate has expired; peers will reject it");
            }
            Some(days) if days < EXPIRY_WARNING_DAYS => {
                tracing::warn!(%certificate, days = days as u64, "certificate expires soon");
            }
            _ => {}
        }
    }
}

/// Returns the modification time of each file.
fn modification_times(files: &[PathBuf]) -> Vec<Option<SystemTime>> {
    let files = files.iter();
    files
        .map(|path| {
            std::fs::metadata(path)
                .and_then(|metadata| metadata.modified())
                .ok()
        })
        .collect()
}

/// Returns the number of days until `expiry`, which is negative if `expiry` is in the past.
fn days_until(expiry: i64) -> f64 {
    (expiry - jiff::Timestamp::now().as_second()) as f64 / 86_400.0
}
