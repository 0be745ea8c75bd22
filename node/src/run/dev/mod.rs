//! A development node, which `diwan server --dev` runs.
//!
//! It has the same roles and logs as any node. Its data is temporary and never synced, it has no
//! other members, and its clock can skip time.

mod data_directory;
mod ports_file;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::admin::health;
use crate::admin::state::Admin;
use crate::error::{ServeError, io_error};
use crate::settings::{DevOptions, DirectoryLoader, Settings};
use data_directory::DataDirectory;
use diwan_service_role::settings::ConfigError;
use ports_file::PortsFile;

const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The files of a development node, which are deleted when this value is dropped.
pub(crate) struct DevNode {
    ports_file: Option<PortsFile>,
    directory: Option<(PathBuf, DirectoryLoader)>,
    admin_address: SocketAddr,
    _data: DataDirectory,
}

impl DevNode {
    pub(crate) fn prepare(options: &DevOptions, settings: &Settings) -> Result<Self, ServeError> {
        diwan_core_directories::declare_data_temporary();

        let ports_path = options.ports_file.as_deref();
        let ports_file = ports_path.map(|path| PortsFile::claim(path, settings));
        Ok(Self {
            ports_file: ports_file.transpose()?,
            directory: options.directory.clone(),
            admin_address: settings.admin,
            _data: DataDirectory::create(&settings.data)
                .map_err(io_error(settings.data.display()))?,
        })
    }

    /// Applies the directory and makes the node ready, after its roles have started.
    pub(crate) async fn finish_start(&self, admin: &Admin) -> Result<(), ServeError> {
        if let Some(problem) = admin.ports.describe_ports_in_use() {
            let advice = std::io::Error::other("stop that process, or use --ports auto");
            return Err(ServeError::Io(problem, advice));
        }
        while health::check_readiness(admin).await.is_err() {
            tokio::time::sleep(READINESS_POLL_INTERVAL).await;
        }

        if let Some((directory, load)) = self.directory.clone() {
            // A blocking task of the runtime would delay a stop.
            let (sender, result) = oneshot::channel();
            let address = self.admin_address;
            std::thread::spawn(move || sender.send(load(directory, address)));

            let result = result
                .await
                .unwrap_or_else(|error| Err(ConfigError(error.to_string())));
            result.map_err(ServeError::Config)?;
        }

        if let Some(state) = &admin.dev {
            state.set_started();
        }
        let closed = admin.ports.unopened_keys();
        self.ports_file
            .iter()
            .try_for_each(|file| file.write(&closed))
    }
}
