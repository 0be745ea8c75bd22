//! Every request and response gets a header from this filter. The request header `x-probe` selects
//! a further action.

use std::hint::black_box;
use std::time::Duration;

use proxy_wasm::hostcalls;
use proxy_wasm::traits::{Context, HttpContext, RootContext};
use proxy_wasm::types::{Action, ContextType, LogLevel, MetricType};

proxy_wasm::main! {{
    proxy_wasm::set_log_level(LogLevel::Info);
    proxy_wasm::set_root_context(|_| Box::<Root>::default());
}}

#[derive(Default)]
struct Root {
    tag: String,
}

impl Context for Root {}

impl RootContext for Root {
    fn on_configure(&mut self, _: usize) -> bool {
        self.tag =
            String::from_utf8(self.get_plugin_configuration().unwrap_or(b"probe".into())).unwrap();
        self.set_tick_period(Duration::from_millis(50));
        self.tag != "reject"
    }

    fn on_tick(&mut self) {
        hostcalls::increment_metric(
            hostcalls::define_metric(MetricType::Counter, "ticks").unwrap(),
            1,
        )
        .unwrap();
    }

    fn create_http_context(&self, _: u32) -> Option<Box<dyn HttpContext>> {
        Some(Box::new(Probe {
            tag: self.tag.clone(),
            action: String::new(),
        }))
    }

    fn get_type(&self) -> Option<ContextType> {
        Some(ContextType::HttpContext)
    }
}

struct Probe {
    tag: String,
    action: String,
}

impl Probe {
    fn respond(&self, text: &str) -> Action {
        self.send_http_response(200, vec![("x-local", "yes")], Some(text.as_bytes()));
        Action::Pause
    }

    fn count(&self) -> usize {
        loop {
            let (value, version) = self.get_shared_data("count");
            let count = value.unwrap_or_default().len() + 1;
            if self
                .set_shared_data("count", Some(&vec![0; count]), version)
                .is_ok()
            {
                return count;
            }
        }
    }
}

impl HttpContext for Probe {
    fn on_http_request_headers(&mut self, _: usize, _: bool) -> Action {
        self.action = self.get_http_request_header("x-probe").unwrap_or_default();
        self.set_http_request_header("x-filter", Some(&self.tag));
        let (verb, argument) = self.action.split_once(' ').unwrap_or((&self.action, ""));
        match verb {
            "panic" => panic!("as requested"),
            "loop" => while black_box(true) {},
            "allocate" => drop(black_box(vec![1u8; 1 << 30])),
            "inject" => self.set_http_request_header("x-a", Some("b\r\nx-forged: 1")),
            "path" => self.set_http_request_header(":path", Some(argument)),
            "log" => hostcalls::log(LogLevel::Error, argument).unwrap(),
            "count" => return self.respond(&self.count().to_string()),
            "headers" => return self.respond(&format!("{:?}", self.get_http_request_headers())),
            "property" => {
                return self.respond(
                    &String::from_utf8(
                        self.get_property(argument.split('.').collect())
                            .unwrap_or_default(),
                    )
                    .unwrap(),
                );
            }
            "call" => {
                let headers = vec![
                    (":method", "POST"),
                    (":path", "/callout"),
                    (":authority", "probe"),
                ];
                self.dispatch_http_call(
                    argument,
                    headers,
                    Some(b"question"),
                    Vec::new(),
                    Duration::from_secs(5),
                )
                .unwrap();
                return Action::Pause;
            }
            _ => {}
        }
        Action::Continue
    }

    fn on_http_request_body(&mut self, bytes: usize, is_last: bool) -> Action {
        match self.action.as_str() {
            "buffer" | "inspect" if !is_last => return Action::Pause,
            "buffer" => self.set_http_request_body(0, 0, b"<"),
            "inspect" => return self.respond(&bytes.to_string()),
            _ => {}
        }
        Action::Continue
    }

    fn on_http_response_headers(&mut self, _: usize, _: bool) -> Action {
        assert_ne!(self.action, "panic-later");
        self.add_http_response_header("x-filtered", &self.tag);
        Action::Continue
    }

    fn on_http_response_body(&mut self, bytes: usize, is_last: bool) -> Action {
        match self.action.as_str() {
            "buffer" if !is_last => return Action::Pause,
            "buffer" => self.set_http_response_body(bytes, 0, b">"),
            _ => {}
        }
        Action::Continue
    }
}

impl Context for Probe {
    fn on_http_call_response(&mut self, _: u32, _: usize, bytes: usize, _: usize) {
        let body = String::from_utf8(
            self.get_http_call_response_body(0, bytes)
                .unwrap_or_default(),
        )
        .unwrap();
        self.respond(&format!(
            "{:?} {body}",
            self.get_http_call_response_header(":status")
        ));
    }
}
