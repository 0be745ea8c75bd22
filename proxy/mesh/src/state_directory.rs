//! The files from which a proxy starts while its nodes are down.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A directory of checksummed files. Two processes share it during a hot upgrade.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StateDirectory(pub(crate) PathBuf);

impl StateDirectory {
    /// Returns the value that was saved under `key`, unless its file is missing or corrupt.
    pub(crate) fn load<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        diwan_storage_state_file::load(&self.path_for_key(key))
    }

    /// Replaces a value durably, on a thread for blocking work.
    pub(crate) async fn save(
        &self,
        key: &str,
        value: impl Serialize + Send + 'static,
    ) -> io::Result<()> {
        let directory = self.0.clone();
        let path = self.path_for_key(key);

        let write = move || {
            diwan_core_directories::create_durably(&directory)?;
            let lock = File::open(&directory)?;
            lock.lock()?;
            diwan_storage_state_file::write(&path, &value)
        };
        tokio::task::spawn_blocking(write).await?
    }

    /// A key can contain a service name that a caller has chosen, so it is not used as a path.
    fn path_for_key(&self, key: &str) -> PathBuf {
        self.0.join(format!("{:x}.state", md5::compute(key)))
    }
}
