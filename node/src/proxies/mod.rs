//! Connects the proxies, which run as separate processes, to a cluster.

pub mod db_logs;
pub mod mesh_applications;
