//! A client for Diwan's configuration service and for Nacos 2 and later, over gRPC.
//!
//! [`diwan_app_nacos`] has an overview.

pub use diwan_app_nacos::{
    ConfigContent, Instance, Key, Live, NacosClient, NacosError, NacosOptions, Registration,
};
