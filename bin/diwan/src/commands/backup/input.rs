//! Opens a backup in a file, in an object store or on standard input.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_node::{BackupDirectory, DirectoryAccess};
use diwan_storage_backup::{DownloadCache, Keys, SharedFiles, read_decrypted};
use diwan_storage_objects::{Bucket, BucketOptions, Location};

use super::meter::Meter;
use crate::Result;

pub(super) const BUFFER_BYTES: usize = 1 << 20;
/// The time for which one request is repeated while the object store throttles or is unavailable.
const RETRY_PERIOD: Duration = Duration::from_secs(10 * 60);
const RETRY_NOTICE_INTERVAL_MS: u64 = 10_000;

/// Returns the means to read backups. A restore into `data` keeps its downloads there.
pub(super) fn patient_access(keys: Option<Arc<dyn Keys>>, data: Option<&Path>) -> DirectoryAccess {
    let bucket = BucketOptions {
        retry_period: RETRY_PERIOD,
        on_retry: Some(report_retry),
        cache: data.map(|data| Arc::new(DownloadCache::new(data)) as _),
    };
    DirectoryAccess { keys, bucket }
}

fn report_retry(reason: &str) {
    static LAST_PERIOD: AtomicU64 = AtomicU64::new(0);

    let period = diwan_core_clock::unix_ms() / RETRY_NOTICE_INTERVAL_MS;
    if LAST_PERIOD.swap(period, Relaxed) != period {
        let minutes = RETRY_PERIOD.as_secs() / 60;
        eprintln!("warning: {reason}; repeating the request for up to {minutes} minutes");
    }
}

/// Returns a client for the object that `path` names, or `None` if it names a file.
pub(super) fn object_client(path: &Path, access: &DirectoryAccess) -> Result<Option<Bucket>> {
    let Some(url) = path.to_str().filter(|text| Location::is_url(text)) else {
        return Ok(None);
    };

    let location: Location = url.parse()?;
    if location.is_root() {
        return Err("the URL must name an object, as in s3://BUCKET/diwan.backup".into());
    }
    Ok(Some(Bucket::open_with(location, access.bucket.clone())?))
}

/// Passes the decrypted content of one backup and its shared files to `read`, and shows the progress.
pub(super) fn read_backup<T>(
    label: &'static str,
    path: &Path,
    access: &DirectoryAccess,
    read: impl FnOnce(&mut dyn Read, SharedFiles<'_>) -> Result<T>,
) -> Result<T> {
    let (input, bytes) = open_input(path, access)?;
    let meter = Meter::start(label, bytes);
    let input = BufReader::with_capacity(BUFFER_BYTES, meter.measure(input));
    let mut content = read_decrypted(access.keys.as_deref(), input)?;

    if path == Path::new("-") {
        return read(&mut content, SharedFiles::Unavailable);
    }
    let directory = BackupDirectory::containing(path, access.clone())?;
    read(&mut content, SharedFiles::In(&directory))
}

/// Returns the input, and its size if that is known.
fn open_input(path: &Path, access: &DirectoryAccess) -> Result<(Box<dyn Read>, Option<u64>)> {
    if path == Path::new("-") {
        return Ok((Box::new(io::stdin()), None));
    }

    if let Some(object) = object_client(path, access)? {
        let download = object.download("")?;
        let bytes = download.size();
        return Ok((Box::new(download), Some(bytes)));
    }

    let name = path.display();
    let file = File::open(path).map_err(|error| format!("{name}: {error}"))?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        let advice = "name a backup in it, or add --until TIME";
        return Err(format!("{name} is a directory; {advice}").into());
    }
    Ok((
        Box::new(file),
        Some(metadata.len()).filter(|bytes| *bytes > 0),
    ))
}
