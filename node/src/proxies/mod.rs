//! Connects the proxies, which run as processes of their own, to a cluster.

pub mod db_logs;
pub mod mesh_applications;
