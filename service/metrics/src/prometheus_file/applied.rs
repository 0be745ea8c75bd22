//! The `prometheus.yml` that is in effect on this node.
//!
//! The node keeps a copy beside its samples. After a restart, it thus has its targets and labels
//! before the first sample arrives, and also while the cluster has no leader.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use super::PrometheusFile;
use crate::Metrics;

const COPY_NAME: &str = "prometheus-copy.yml";

/// Reads the copy in `directory`. Without a usable one, the node waits for the log.
pub(crate) fn read_local_copy(directory: &Path) -> PrometheusFile {
    let text = fs::read_to_string(directory.join(COPY_NAME)).unwrap_or_default();
    PrometheusFile::parse(&text).unwrap_or_default()
}

fn write_local_copy(directory: &Path, text: &str) -> io::Result<()> {
    let path = directory.join(COPY_NAME);
    if fs::read(&path).unwrap_or_default() == text.as_bytes() {
        return Ok(());
    }

    // The file can contain passwords.
    let temporary = path.with_extension("new");
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    diwan_core_directories::replace_durably(&file, &temporary, &path)
}

impl Metrics {
    /// Makes `text` this node's `prometheus.yml`.
    ///
    /// # Errors
    ///
    /// The text is invalid, or it is in effect but its copy cannot be written.
    pub async fn apply_prometheus_file(&self, text: Arc<str>) -> io::Result<()> {
        let metrics = self.clone();
        let apply = move || {
            let file = PrometheusFile::parse(&text).map_err(io::Error::other)?;
            metrics.prometheus_file.send_replace(Arc::new(file));
            write_local_copy(&metrics.options.store.directory, &text)
        };
        tokio::task::spawn_blocking(apply).await?
    }
}
