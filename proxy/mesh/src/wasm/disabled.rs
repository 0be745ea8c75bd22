//! The interface of the `proxywasm` filter in a build without the feature `wasm`.
//!
//! A configuration with that filter is rejected, so no [`Plugin`] or [`Stream`] can exist.

use std::rc::Rc;
use std::sync::Arc;

use diwan_core_metrics::Text;

use crate::cluster::{Cluster, Clusters, Host};
use crate::config::Section;
use crate::failure::Failure;
use crate::headers::Headers;
use crate::http::{Body, RequestHead, Response};
use crate::request::Request;

#[derive(Debug)]
pub(crate) enum Plugin {}

pub(crate) enum Stream {}

pub(crate) enum Side {
    Request,
    Response,
}

#[derive(Default)]
pub(crate) struct Plugins {}

#[derive(Default)]
pub(crate) struct Instances {}

impl Plugins {
    pub(crate) fn read(_: &Section<'_>) -> Self {
        Self {}
    }

    pub(crate) fn read_filter(&self, section: &Section<'_>, _: &Clusters) -> Option<Arc<Plugin>> {
        section.error(
            "",
            "this build does not include WebAssembly filters; `cargo build` includes them",
        );
        None
    }

    pub(crate) fn into_used(self) -> Vec<Arc<Plugin>> {
        Vec::new()
    }
}

impl Instances {
    pub(crate) fn start(&self, _: &[Arc<Plugin>]) {}

    pub(crate) fn open(&self, plugin: &Plugin, _: &dyn Request) -> Result<Rc<Stream>, Failure> {
        match *plugin {}
    }
}

impl Stream {
    pub(crate) fn set_upstream(&self, _: u16, _: Option<(Arc<Cluster>, Arc<Host>)>) {
        match *self {}
    }

    pub(crate) async fn on_headers(&self, _: Side, _: Headers, _: bool) -> Result<(), Failure> {
        match *self {}
    }

    pub(crate) fn changed_headers(&self, _: Side) -> Option<Headers> {
        match *self {}
    }
}

pub(crate) async fn filter_request(
    stream: &Stream,
    _: &str,
    _: &mut RequestHead,
    _: &mut Body,
) -> Result<(), Failure> {
    match *stream {}
}

pub(crate) async fn filter_response(stream: &Stream, _: &mut Response) -> Result<(), Failure> {
    match *stream {}
}

pub(crate) fn write_metrics(_: &mut Text) {}

pub(crate) fn fuzz_inputs(_: &[u8]) {}
