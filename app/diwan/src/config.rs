//! A client for Diwan's configuration service and for Nacos 2 and later, over gRPC.
//!
//! [`NacosClient::watch`] returns a typed value that follows the published configuration. The
//! client reconnects by itself, and works with any runtime or none.
//!
//! ```
//! use diwan::config::{NacosClient, NacosError, NacosOptions};
//!
//! #[derive(serde::Deserialize)]
//! struct Pool {
//!     size: u32,
//! }
//!
//! async fn follow_pool(options: NacosOptions) -> Result<(), NacosError> {
//!     let nacos = NacosClient::start(options)?;
//!     let mut pool = nacos.watch::<Pool>("pool.yaml").await?;
//!     loop {
//!         println!("the pool has {} connections", pool.get().size);
//!         pool.changed().await;
//!     }
//! }
//!
//! let options: NacosOptions = "nacos://127.0.0.1:8848?namespace=prod".parse()?;
//! assert_eq!(options.namespace, "prod");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_nacos::{
    ConfigContent, Instance, Key, Live, NacosClient, NacosError, NacosOptions, Registration,
};
