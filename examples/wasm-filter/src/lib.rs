//! Admits requests whose `x-api-key` an authentication service accepts, and passes the name of the
//! user on in `x-user`. docs/guides/mesh-wasm.md shows how to build and configure it.

use std::time::Duration;

use proxy_wasm::hostcalls;
use proxy_wasm::traits::{Context, HttpContext, RootContext};
use proxy_wasm::types::{Action, ContextType, LogLevel, MetricType};

proxy_wasm::main! {{
    proxy_wasm::set_log_level(LogLevel::Info);
    proxy_wasm::set_root_context(|_| Box::<Settings>::default());
}}

#[derive(Clone, Default)]
struct Settings {
    /// The cluster of the authentication service.
    cluster: String,
    /// The ID of the counter of rejected requests.
    rejected: u32,
}

impl Context for Settings {}

impl RootContext for Settings {
    fn on_configure(&mut self, _: usize) -> bool {
        let configuration = self.get_plugin_configuration().unwrap_or_default();
        self.cluster = String::from_utf8_lossy(&configuration).into_owned();
        self.rejected = hostcalls::define_metric(MetricType::Counter, "api_key_rejected_total")
            .unwrap_or_default();
        !self.cluster.is_empty()
    }

    fn create_http_context(&self, _: u32) -> Option<Box<dyn HttpContext>> {
        Some(Box::new(Check(self.clone())))
    }

    fn get_type(&self) -> Option<ContextType> {
        Some(ContextType::HttpContext)
    }
}

/// The state of one request.
struct Check(Settings);

impl Check {
    fn reject(&self, status: u32, message: &str) {
        let _ = hostcalls::increment_metric(self.0.rejected, 1);
        self.send_http_response(status, Vec::new(), Some(message.as_bytes()));
    }
}

impl HttpContext for Check {
    fn on_http_request_headers(&mut self, _: usize, _: bool) -> Action {
        let Some(key) = self.get_http_request_header("x-api-key") else {
            self.reject(401, "x-api-key is missing\n");
            return Action::Pause;
        };
        let headers = vec![
            (":method", "GET"),
            (":path", "/user"),
            (":authority", "auth"),
            ("x-api-key", &key),
        ];
        if self
            .dispatch_http_call(
                &self.0.cluster,
                headers,
                None,
                Vec::new(),
                Duration::from_secs(5),
            )
            .is_err()
        {
            self.reject(503, "the key cannot be checked\n");
        }
        Action::Pause
    }
}

impl Context for Check {
    fn on_http_call_response(&mut self, _: u32, _: usize, body_bytes: usize, _: usize) {
        // A callout that failed has no status.
        match self.get_http_call_response_header(":status").as_deref() {
            Some("200") => {
                let user = self
                    .get_http_call_response_body(0, body_bytes)
                    .unwrap_or_default();
                self.set_http_request_header_bytes("x-user", Some(user.trim_ascii()));
                self.set_http_request_header("x-api-key", None);
                self.resume_http_request();
            }
            Some("401" | "403") => self.reject(403, "the key is not valid\n"),
            _ => self.reject(503, "the key cannot be checked\n"),
        }
    }
}
